#include "pull/source_checks.hpp"

#include "base/option_grammar.hpp"
#include "pg/guard.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::pull {

namespace {

// The columns of the primary key, or else of a unique index whose columns are NOT NULL, in old rows too.
constexpr const char *find_key = R"sql(
    WITH chosen AS (
        SELECT indrelid, (indkey::int2[])[0:indnkeyatts - 1] AS columns FROM pg_index
         WHERE indrelid = $1::regclass AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
           AND NOT EXISTS (SELECT FROM pg_attribute
                            WHERE attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) AND NOT attnotnull)
           AND NOT EXISTS (SELECT FROM pg_constraint
                            WHERE conrelid = indrelid AND contype = 'n' AND NOT convalidated
                              AND conkey[1] = ANY ((indkey::int2[])[0:indnkeyatts - 1]))
         ORDER BY NOT indisprimary, indexrelid LIMIT 1)
    SELECT quote_ident(attname), format_type(atttypid, atttypmod), indrelid
      FROM chosen, unnest(columns) WITH ORDINALITY AS k (number, place), pg_attribute
     WHERE attrelid = indrelid AND attnum = number ORDER BY place)sql";

constexpr const char *find_serial = R"sql(
    SELECT quote_ident(attname) FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
     WHERE attrelid = $1::regclass AND NOT attisdropped AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) LIKE 'nextval(%')
     ORDER BY attnum LIMIT 1)sql";

// A sequence that gives this column ascending numbers. The rows of a subscriber have those of its publisher.
constexpr const char *find_sequence = R"sql(
    SELECT seqrelid, pg_relation_filenode(seqrelid)
      FROM pg_sequence, pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
     WHERE attrelid = $1::regclass AND quote_ident(attname) = $2 AND atttypid IN ('integer'::regtype, 'bigint'::regtype)
       AND seqrelid = (SELECT pg_get_serial_sequence(attrelid::regclass::text, attname)::regclass)
       AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) = format('nextval(%L::regclass)', seqrelid::regclass))
       AND seqincrement = 1 AND seqcache = 1 AND NOT seqcycle AND NOT EXISTS (SELECT FROM pg_subscription_rel))sql";

// Only these types decide whether a column is detected. Another one may not exist on this server.
constexpr const char *select_columns = R"sql(
    SELECT attname, CASE WHEN atttypid IN ('uuid'::regtype, 'timestamptz'::regtype, 'timestamp'::regtype) THEN atttypid
                         ELSE 'text'::regtype::oid END
      FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum)sql";

constexpr const char *find_children = R"sql(
    SELECT FROM pg_inherits JOIN pg_class AS c ON c.oid = inhrelid WHERE inhparent = $1::regclass AND NOT relispartition LIMIT 1)sql";

// attgenerated is new in version 12.
constexpr const char *find_generated_column = R"sql(
    SELECT FROM pg_attribute AS a
     WHERE attrelid = $1::regclass AND quote_ident(attname) = $2 AND to_jsonb(a.*) ->> 'attgenerated' <> '')sql";

// A default is taken to generate the value.
constexpr const char *find_unique_column = R"sql(
    SELECT FROM pg_attribute WHERE attrelid = $1::regclass AND quote_ident(attname) = $2
       AND (atthasdef OR EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisunique AND indnkeyatts = 1 AND indkey[0] = attnum)))sql";

constexpr const char *find_index_on = R"sql(
    SELECT FROM pg_index JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[0])
     WHERE indrelid = $1::regclass AND quote_ident(attname) = $2 AND indisvalid AND indpred IS NULL
       AND pg_index_column_has_property(indexrelid, 1, 'orderable') IS NOT FALSE)sql";

// A row is visible if any permissive policy and all restrictive ones allow it.
constexpr const char *find_visible_rows = R"sql(
    SELECT CASE WHEN NOT row_security_active($1::regclass) THEN 'all'
                WHEN bool_or(polpermissive) IS NOT TRUE THEN 'none'
                WHEN bool_or(polpermissive AND allows_all) AND bool_and(polpermissive OR allows_all) THEN 'all'
                ELSE 'some' END
      FROM pg_policy, LATERAL (SELECT pg_get_expr(polqual, polrelid) = 'true') AS condition (allows_all)
     WHERE polrelid = $1::regclass AND polcmd IN ('r', '*') AND polqual IS NOT NULL
       AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END))sql";

// The catalogs are read directly, because a name in a schema without USAGE is an error.
constexpr const char *find_callable = R"sql(
    SELECT FROM pg_proc AS p JOIN pg_namespace AS n ON n.oid = pronamespace
     WHERE nspname = 'outbox' AND proname = $1
       AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE'))sql";

constexpr const char *find_event_table = "SELECT WHERE $1::regclass = 'outbox.sql_edition_event'::regclass";

constexpr const char *select_capture_problems = R"sql(
    SELECT severity, left(problem, 100), left(detail, 500) FROM outbox.capture_problems()
     ORDER BY severity <> 'failing', 2, 3 LIMIT 20)sql";

constexpr const char *policy_hint = "Give the puller's user a policy with USING (true) at the source.";
constexpr const char *status_hint = "To send such rows, add their status to \"pending_status\".";

std::string visible_rows(SourceSession &session, const Plan &plan)
{
    return session.select(find_visible_rows, {plan.table}).at(0).at(0).value();
}

// Reading all of a large table would take too long.
std::string sample_of(const Plan &plan)
{
    return "(SELECT * FROM " + plan.table + " LIMIT 100000) AS sample";
}

// "": finding it would take a scan of the table.
std::string newest_row_of(SourceSession &session, const Plan &plan, const TableShape &shape)
{
    if (shape.order.empty() || session.select(find_index_on, {plan.table, shape.order.front()}).empty())
        return {};
    return "(SELECT * FROM " + plan.table + " ORDER BY " + shape.order.front() + " DESC LIMIT 1) AS newest";
}

bool has_other_status(SourceSession &session, const Plan &plan, const std::string &rows)
{
    return !plan.has_other_status.empty() &&
           !session.select("SELECT FROM " + rows + " WHERE " + plan.has_other_status + " LIMIT 1").empty();
}

// Only the planner knows which index fits. A poller's index often covers just the unclaimed rows.
bool lacks_index(SourceSession &session, const Plan &plan, const std::string &read)
{
    const auto has_filter = [](const SourceSession::Row &line) {
        return line.at(0).value_or("").find("Filter:") != std::string::npos;
    };
    return !plan.marker_assignments.empty() &&
           std::ranges::any_of(session.select("EXPLAIN " + read, {"1"}), has_filter);
}

// IMPORT FOREIGN SCHEMA makes a virtual column an ordinary one, so it may have been detected as a marker.
void refuse_generated_markers(SourceSession &session, const Plan &plan)
{
    for (const ColumnMap::Field marker : ColumnMap::markers)
        if (const std::string &column = plan.columns[marker];
            !column.empty() && !session.select(find_generated_column, {plan.table, column}).empty())
            throw SourceError("column " + column + " is generated at the source, and cannot mark rows as processed",
                              R"(Ignore it with "columns": {")" + std::string(ColumnMap::name_of(marker)) +
                                  R"(": null}.)");
}

// The order is detected as for a local table (capture/adopt/backlog.cpp).
std::vector<std::string> find_order(SourceSession &session, const Plan &plan, const TableShape &shape)
{
    if (!plan.order.empty())
        return plan.order;
    if (relay::is_one_of(shape.key_types.front(), {"bigint", "integer"}) &&
        (shape.key.size() == 1 || shape.key.front() == "id"))
        return shape.key;
    if (const auto serial = session.select(find_serial, {plan.table}); !serial.empty())
        return {serial.front().front().value()};
    if (!plan.time_of_insert.empty())
        return {plan.time_of_insert};
    return {};
}

} // namespace

std::string sql_list(const std::vector<std::string> &items, const std::string &prefix)
{
    std::string list;
    for (const std::string &item : items)
        list.append(list.empty() ? "" : ", ").append(prefix).append(item);
    return list;
}

TableShape find_shape(SourceSession &session, const Plan &plan)
{
    TableShape shape;
    for (SourceSession::Row &column : session.select(find_key, {plan.table})) {
        shape.key.push_back(column[0].value());
        shape.key_types.push_back(column[1].value());
        shape.oid = column[2].value();
    }
    if (shape.key.empty())
        throw SourceError("table " + plan.table + " has no primary key at the source",
                          "Add a primary key, or a unique index on NOT NULL columns. A view cannot be pulled.");
    if (!session.select(find_children, {plan.table}).empty())
        throw SourceError("table " + plan.table +
                              " has inheritance children at the source, which its key does not cover",
                          "Use declarative partitions, or adopt a table without children.");
    if (!plan.marker_assignments.empty())
        refuse_generated_markers(session, plan);
    shape.order = find_order(session, plan, shape);
    shape.is_ordered_by_time = shape.order == std::vector{plan.time_of_insert} && shape.order != shape.key;
    if (shape.order.size() == 1)
        for (SourceSession::Row &sequence : session.select(find_sequence, {plan.table, shape.order.front()})) {
            shape.sequence = sequence.front().value();
            shape.sequence_file = sequence.back().value_or("");
        }
    return shape;
}

std::vector<Advice> advise(SourceSession &session, const Plan &plan, const TableShape &shape, const std::string &read)
{
    std::vector<Advice> advice;
    if (shape.order.empty() || shape.is_ordered_by_time)
        advice.push_back({shape.order.empty() ? "rows will be pulled in no particular order"
                                              : "rows will be pulled in the order of " + shape.order.front() +
                                                    ", which can differ from the order of their changes",
                          "If the order matters, add an identity column at the source, or name one in \"order_by\"."});
    if (const std::string &id = plan.columns[ColumnMap::event_id];
        !id.empty() && session.select(find_unique_column, {plan.table, id}).empty())
        advice.push_back(
            {"column " + id + " is the event_id, but is not unique at the source, and a repeated ID makes no event",
             R"(If rows can share a value, add "columns": {"event_id": null}.)"});
    if (has_other_status(session, plan, sample_of(plan)))
        advice.push_back(
            {"some rows have a status that is neither pending nor processed, and are not pulled", status_hint});
    if (visible_rows(session, plan) != "all")
        advice.push_back(
            {"row security applies to the table at the source, so hidden rows are not pulled", policy_hint});
    if (lacks_index(session, plan, read))
        advice.push_back(
            {"the source has no index for pending rows, so each poll reads the processed ones too",
             "Run this at the source, with CONCURRENTLY unless the table is partitioned: CREATE INDEX ON " +
                 plan.table + " (" + sql_list(shape.order.empty() ? shape.key : shape.order) + ") WHERE " +
                 plan.is_pending});
    return advice;
}

bool may_keep_rows(SourceSession &session, const Plan &plan)
{
    return plan.is_sql_edition && !session.select(find_callable, {"pull_events"}).empty() &&
           !session.select(find_event_table, {plan.table}).empty();
}

SourceError cannot_keep_rows()
{
    return SourceError("the source cannot keep pulled rows, because its SQL edition is outdated, or the puller lacks "
                       "the purpose \"pull\" there",
                       "At the source, run the SQL edition's current script, and call "
                       "outbox.grant_access('ROLE', 'pull') for the puller's role.");
}

ColumnMap guess_source_columns(SourceSession &session, const Plan &plan)
{
    const std::vector<SourceSession::Row> rows = session.select(select_columns, {plan.table});
    TupleDesc columns = pg::call([&] { return CreateTemplateTupleDesc(static_cast<int>(rows.size())); });
    AttrNumber number = 0;
    for (const SourceSession::Row &row : rows) {
        const std::string name = relay::in_database(row.front().value());
        const auto type = static_cast<Oid>(std::stoul(row.back().value()));
        pg::call([&] { TupleDescInitEntry(columns, ++number, name.c_str(), type, -1, 0); });
    }
    return pg::call([&] { return ColumnMap::guess(columns); });
}

std::vector<SourceSession::Row> find_capture_problems(SourceSession &session)
{
    if (session.select(find_callable, {"capture_problems"}).empty())
        return {};
    return session.select(select_capture_problems);
}

// Only the status of the newest row counts, because many tables keep old rows with a status such as "failed".
std::optional<Advice> find_hidden_rows(SourceSession &session, const Plan &plan, const TableShape &shape)
{
    const std::string visible = visible_rows(session, plan);
    if (visible == "none")
        throw SourceError("row security hides all rows of table " + plan.table + " at the source", policy_hint);
    if (visible == "some")
        return Advice{"row security can hide rows of table " + plan.table + " at the source", policy_hint};
    const std::string newest = plan.has_other_status.empty() ? "" : newest_row_of(session, plan, shape);
    if (!newest.empty() && has_other_status(session, plan, newest))
        return Advice{"the newest row has a status that is neither pending nor processed", status_hint};
    return std::nullopt;
}

} // namespace outbox::pull
