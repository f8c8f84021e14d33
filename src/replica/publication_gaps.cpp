#include "replica/publication_gaps.hpp"

#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/query_check.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "pg/nested_settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
#include "access/relation.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
}

namespace outbox::replica {

namespace {

// What the rules of this database need from each table: the columns that they read, and the operations that they must
// see. What their SQL reaches only through the body of a function is not found.

using capture::is_changed_row;
using capture::Operation;

constexpr AttrNumber whole_row = 0;
constexpr const char *all_operations = "{insert,update,delete,truncate}";

struct Input {
    Oid table;
    List *columns; // their numbers, or whole_row
    const char *operations = all_operations;
    const char *condition;
    bool has_triggers;
    bool has_children;

    void add(int column) { columns = list_append_unique_int(columns, column); }
    void add(const capture::ColumnList &list)
    {
        for (const capture::Column &column : std::span(list.columns, list.count))
            add(column.index + 1);
    }
    void add(const capture::Value &names)
    {
        for (const char *name : std::span(names.items, names.count))
            if (const AttrNumber column = get_attnum(table, name); column != InvalidAttrNumber)
                add(column);
    }
    void add(const capture::Condition *filter)
    {
        ListCell *cell = nullptr;
        foreach (cell, filter != nullptr ? pull_var_clause(reinterpret_cast<Node *>(filter->expression), 0) : NIL)
            add(lfirst_node(Var, cell)->varattno);
    }
};

// Walks a copy of the rewritten queries of a rule, in which views have been replaced by their tables.
struct Reader {
    Input *own; // $1 and $2 are rows of this table
    pg::Vector<Input> others;
    List *queries; // the innermost first

    Input &input_of(const RangeTblEntry &entry)
    {
        Input *known = std::ranges::find(others, entry.relid, &Input::table);
        Input *input = known != others.end() ? known : others.push_back({.table = entry.relid});
        input->has_children |= entry.inh;
        return *input;
    }

    static bool visit(Node *node, void *self)
    {
        if (node != nullptr)
            static_cast<Reader *>(self)->read(node);
        return false;
    }

    void read(Node *node)
    {
        if (IsA(node, Query))
            return read_query(node);
        if (IsA(node, FieldSelect) && is_changed_row(castNode(FieldSelect, node)->arg))
            return own->add(castNode(FieldSelect, node)->fieldnum);
        if (IsA(node, NullTest) && is_changed_row(castNode(NullTest, node)->arg))
            return; // it asks which operation this is
        if (is_changed_row(node))
            return own->add(whole_row);
        if (IsA(node, Var))
            return read_variable(*castNode(Var, node));
        (void)pg::compat::walk_tree(node, visit, this);
    }

    void read_query(Node *node)
    {
        ListCell *cell = nullptr;
        foreach (cell, castNode(Query, node)->rtable) {
            auto *entry = lfirst_node(RangeTblEntry, cell);
            entry->joinaliasvars = NIL; // it lists every column of the joined tables, used or not
            if (entry->rtekind == RTE_RELATION)
                (void)input_of(*entry);
        }
        queries = lcons(node, queries);
        (void)pg::compat::walk_tree(node, visit, this);
        queries = list_delete_first(queries);
    }

    void read_variable(const Var &variable)
    {
        const auto *query = list_nth_node(Query, queries, static_cast<int>(variable.varlevelsup));
        if (const RangeTblEntry *entry = rt_fetch(variable.varno, query->rtable); entry->rtekind == RTE_RELATION)
            input_of(*entry).add(variable.varattno);
    }
};

// The replica skips a change of a row that it lacks, and an event shows the replica's row. So the operations that come
// earlier in a row's life are needed too. With a condition, a soft delete or merging, an update can be any event.
const char *operations_of(const capture::Rule &rule)
{
    const auto reports = [&](Operation operation) { return rule.verb(operation).count > 0; };
    const bool reshapes_updates = rule.condition.count > 0 || rule.soft_delete.count > 0 || rule.coalesces();
    const bool needs_updates = reports(Operation::update) || reports(Operation::remove) || reshapes_updates;
    return psprintf("{insert%s%s%s}", needs_updates ? ",update" : "",
                    reports(Operation::remove) || rule.coalesces() ? ",delete" : "",
                    reports(Operation::truncate) ? ",truncate" : "");
}

Input own_input(const capture::Rule &rule, const capture::CapturePlan &plan)
{
    Input input{.table = rule.table,
                .operations = operations_of(rule),
                .condition = rule.condition.text(),
                .has_triggers = true};
    for (const capture::ColumnList &list :
         {capture::ColumnList{plan.column_count, plan.columns}, plan.watch, plan.entity_id, plan.ordering_key,
          plan.workspace_id, plan.project_id, plan.initiator_id})
        input.add(list);
    input.add(rule.soft_delete);
    input.add(plan.condition);
    return input;
}

Input list_input(const capture::Rule &rule, const capture::ListRule &list, const capture::ListPlan &plan)
{
    Input input{.table = plan.table, .condition = list.condition.text(), .has_triggers = true};
    for (const capture::Value &names : {list.key, list.value, rule.initiator_id})
        input.add(names);
    input.add((plan.partitioned != nullptr ? *plan.partitioned : *plan.partitions.begin()).condition);
    return input;
}

void write_input(StringInfo json, Oid tracked, const Input &input)
{
    appendStringInfo(json, R"(%s{"tracked":%u,"target":%u,"operations":"%s","has_triggers":%d,"has_children":%d,)",
                     json->len > 0 ? "," : "", tracked, input.table, input.operations, input.has_triggers ? 1 : 0,
                     input.has_children ? 1 : 0);
    if (input.condition != nullptr) {
        appendStringInfoString(json, R"("condition":)");
        escape_json(json, input.condition);
        appendStringInfoChar(json, ',');
    }
    appendStringInfoString(json, R"("columns":[)");
    const char *separator = "";
    for (AttrNumber column = 1; const char *name = get_attname(input.table, column, true); column++)
        if (list_member_int(input.columns, column) || list_member_int(input.columns, whole_row)) {
            appendStringInfoString(json, std::exchange(separator, ","));
            escape_json(json, name);
        }
    appendStringInfoString(json, "]}");
}

void read_queries(const capture::Queries &queries, Reader *reader)
{
    for (SPIPlanPtr plan : {queries.values.plan, queries.data.plan, queries.previous.plan})
        if (plan != nullptr) {
            const auto *source = static_cast<CachedPlanSource *>(linitial(SPI_plan_get_plan_sources(plan)));
            ListCell *cell = nullptr;
            foreach (cell, source->query_list)
                reader->read_query(static_cast<Node *>(copyObjectImpl(lfirst(cell))));
        }
}

void write_inputs(StringInfo json, capture::StoredRule stored)
{
    capture::Rule &rule = stored.rule;
    Relation table = relation_open(rule.table, AccessShareLock);
    const capture::CapturePlan &plan = *capture::compile_trigger_rule(&rule, stored.trigger, table);
    relation_close(table, NoLock);
    Input own = own_input(rule, plan);
    Reader reader{.own = &own};
    if (plan.queries != nullptr)
        read_queries(*plan.queries, &reader);
    write_input(json, rule.table, own);
    for (const Input &other : reader.others)
        write_input(json, rule.table, other);
    for (std::size_t i = 0; i < rule.lists.size(); i++)
        write_input(json, rule.table, list_input(rule, rule.lists[i], plan.entity->lists[i]));
}

// Returns a JSON array with an object for each use of a table by a rule:
//
//   tracked, target   the OIDs of the rule's table and of the used one
//   columns           their names
//   operations        as in the option "publish" of a publication
//   condition         the text of the condition outside which rows do not matter, or null
//   has_triggers      false if only the rule's SQL reads the table
//   has_children      whether its inheritance children are read too
//
// A rule that does not compile is left out. Raises lock_not_available rather than make a monitor wait for a table.
const char *describe_rule_inputs()
{
    StringInfo json = makeStringInfo();
    ListCell *cell = nullptr;
    foreach (cell, capture::stored_rules()) {
        CHECK_FOR_INTERRUPTS();
        // The rollback frees the compiled rule, and resets the timeout.
        (void)pg::attempt(
            [&] {
                MemoryContextSwitchTo(
                    AllocSetContextCreate(CurTransactionContext, "outbox rule inputs", ALLOCSET_DEFAULT_SIZES));
                pg::set_nested({{"lock_timeout", "100ms"}});
                write_inputs(json, *static_cast<capture::StoredRule *>(lfirst(cell)));
            },
            pg::OnSuccess::roll_back);
    }
    return psprintf("[%s]", json->data);
}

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
