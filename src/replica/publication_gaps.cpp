#include "replica/publication_gaps.hpp"

#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "replica/rule_inputs.hpp"

namespace outbox::replica {

namespace {

// Runs at the source, and returns an object for each table of each publication. The view has already applied ONLY,
// TABLES IN SCHEMA and publish_via_partition_root. Its attnames and rowfilter are new in version 15. Before version 18,
// attnames may list generated columns although they are never sent.
constexpr const char *select_publications = R"sql(
    SELECT coalesce(json_agg(json_build_object(
               'schema', schemaname, 'relation', tablename, 'filter', newer ->> 'rowfilter',
               'operations', ARRAY[CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
                                   CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END],
               'omitted', ARRAY(
                   SELECT attname FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                      AND (NOT newer -> 'attnames' ? attname
                           OR attgenerated <> '' AND current_setting('server_version_num')::int < 180000)))), '[]')
      FROM pg_publication_tables AS p JOIN pg_publication USING (pubname)
      JOIN pg_namespace AS n ON nspname = schemaname
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, tablename), to_jsonb(p.*) AS newer
     WHERE pubname = ANY ($1::text[]))sql";

// Runs at the source, and returns those of the given tables that it has. The others belong to the replica alone.
constexpr const char *select_existing = R"sql(
    SELECT coalesce(array_agg(member), '{}')
      FROM json_to_recordset($1::json) AS wanted (member oid, schema text, relation text)
      JOIN pg_namespace AS n ON nspname = schema JOIN pg_class ON (relnamespace, relname) = (n.oid, relation))sql";

// $1 is the result of describe_rule_inputs(). The trigger of an adopted table has its columns as field=column.
//
// A member is a table that holds rows of an input. Its carrier is the table under whose name a subscription receives
// these rows: the member itself, or a partitioned table above it. Rules of tables that no subscription has are local.
constexpr const char *with_needs = R"sql(
    WITH RECURSIVE inputs AS (
        SELECT * FROM json_to_recordset($1::json) AS (tracked regclass, target regclass, columns name[], operations text[],
                                                      condition text, has_triggers bool, has_children bool)
        UNION ALL
        SELECT tgrelid, tgrelid, array_agg(attname), '{insert}', NULL, true, false
          FROM pg_trigger JOIN pg_attribute ON attrelid = tgrelid
         WHERE tgfoid = 'outbox.adopted_row'::regproc AND tgparentid = 0
           AND position(convert_to('=' || attname, getdatabaseencoding()) || '\x00'::bytea IN tgargs) > 0
         GROUP BY tgrelid
    ), members AS (
        SELECT *, target::oid AS member FROM inputs
        UNION ALL
        SELECT tracked, target, columns, operations, condition, has_triggers, has_children, inhrelid
          FROM members JOIN pg_inherits ON inhparent = member JOIN pg_class AS c ON c.oid = inhrelid
         WHERE relispartition OR has_children
    ), carried AS (
        SELECT members.*, relkind, srsubid, srrelid AS carrier
          FROM members JOIN pg_class AS c ON c.oid = member
          LEFT JOIN LATERAL (SELECT srsubid, srrelid
                               FROM (SELECT member UNION SELECT pg_partition_ancestors(member)) AS above (relid)
                               JOIN pg_subscription_rel ON srrelid = relid) AS subscribed ON true
    ), needs AS (
        SELECT * FROM carried WHERE tracked IN (SELECT tracked FROM carried WHERE target = tracked AND carrier IS NOT NULL)
    ))sql";

// outbox.unreplicated_problems() reports the tables that have triggers.
constexpr const char *select_not_carried = R"sql(
    SELECT coalesce(json_agg(json_build_object('member', member, 'schema', nspname, 'relation', relname)), '[]')
      FROM needs JOIN pg_class AS c ON c.oid = member JOIN pg_namespace AS n ON n.oid = relnamespace
     WHERE carrier IS NULL AND NOT has_triggers AND c.relkind IN ('r', 'm') AND nspname NOT IN ('pg_catalog', 'outbox'))sql";

// $2 is the subscription. $3 and $4 are the results of select_publications and select_existing.
constexpr const char *with_offers = R"sql(
    , offers AS MATERIALIZED (
        SELECT *, to_regclass(format('%I.%I', schema, relation))::oid AS carrier
          FROM json_to_recordset($3::json) AS (schema text, relation text, filter text, operations text[], omitted name[])
    ), published AS (
        SELECT * FROM needs WHERE srsubid = $2 AND carrier IN (SELECT carrier FROM offers)
    ))sql";

// The replica computes its own generated columns, and needs the columns of their expressions instead.
constexpr const char *select_omitted_columns = R"sql(
    SELECT tracked, format('needs columns of table %s that are not published: %s', target,
                           string_agg(DISTINCT quote_ident(a.attname), ', '))
      FROM published JOIN offers USING (carrier)
      JOIN pg_attribute AS a ON attrelid = carrier AND attname = ANY (omitted) AND attgenerated = ''
     WHERE a.attname = ANY (columns) OR EXISTS (
               SELECT FROM pg_attribute AS computed
                 JOIN pg_attrdef AS d ON (adrelid, adnum) = (computed.attrelid, computed.attnum)
                 JOIN pg_depend ON (classid, objid, refclassid) = (d.tableoid, d.oid, 'pg_class'::regclass)
                WHERE computed.attrelid = carrier AND computed.attname = ANY (columns)
                  AND (refobjid, refobjsubid) = (carrier, a.attnum))
     GROUP BY tracked, target)sql";

// The operations of several publications add up.
constexpr const char *select_omitted_operations = R"sql(
    SELECT tracked, format('needs operations on table %s that are not published: %s', target,
                           string_agg(DISTINCT operation, ', '))
      FROM published AS p, unnest(operations) AS operation
     WHERE NOT EXISTS (SELECT FROM offers AS o WHERE o.carrier = p.carrier AND operation = ANY (o.operations))
     GROUP BY tracked, target)sql";

// So do their rows, for each operation. A filter that is the rule's own condition hides nothing from it.
constexpr const char *select_row_filters = R"sql(
    SELECT tracked, format('needs all rows of table %s, but it is published with the filter %s', target, min(filter))
      FROM published AS p JOIN offers AS o USING (carrier), unnest(p.operations) AS operation
     WHERE operation = ANY (o.operations) AND operation <> 'truncate'
     GROUP BY tracked, target, condition, carrier, operation
    HAVING bool_and(filter IS NOT NULL AND filter IS DISTINCT FROM condition))sql";

// Otherwise the replica truncates only the partitions, and they have no trigger for that.
constexpr const char *select_unpublished_roots = R"sql(
    SELECT tracked, format('misses a TRUNCATE of table %s, which is published without publish_via_partition_root', target)
      FROM needs
     WHERE member = target AND carrier IS NULL AND has_triggers AND 'truncate' = ANY (operations)
       AND target IN (SELECT target FROM published WHERE has_triggers))sql";

constexpr const char *select_unreplicated_tables = R"sql(
    SELECT tracked, format('reads table %s, which no subscription replicates', min(member::regclass::text))
      FROM needs WHERE member = ANY ($4::oid[]) AND NOT has_triggers GROUP BY tracked, target)sql";

std::string select_gaps()
{
    std::string gaps;
    for (const char *query : {select_omitted_columns, select_omitted_operations, select_row_filters,
                              select_unpublished_roots, select_unreplicated_tables})
        gaps.append(gaps.empty() ? "" : " UNION ").append(query);
    return std::string(with_needs) + with_offers +
           " SELECT left(format('the rule of table %s %s', tracked, gap), 1000) FROM (" + gaps +
           ") AS gaps (tracked, gap) ORDER BY 1";
}

} // namespace

std::vector<std::string> find_publication_gaps(Oid subscription, const std::string &publications,
                                               pull::SourceSession &source)
{
    const std::string inputs = pg::call([] { return describe_rule_inputs(); });
    const auto ask = [&](const char *query, const std::string &argument) {
        return relay::in_database(source.select(query, {pg::utf8(argument)}).at(0).at(0).value_or(""));
    };
    const std::string offers = ask(select_publications, publications);
    const std::string existing =
        ask(select_existing, pg::select_value(std::string(with_needs) + select_not_carried, {inputs}));
    std::vector<std::string> gaps;
    for (auto &[gap] : pg::select<std::string>(select_gaps(), {inputs, subscription, offers, existing}))
        gaps.push_back(std::move(gap));
    return gaps;
}

} // namespace outbox::replica
