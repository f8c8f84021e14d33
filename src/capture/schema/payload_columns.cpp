// outbox.payload_columns(): the members of a table's payloads and their SQL types, from which SQL builds the schema.
#include "capture/plan/queries.hpp"
#include "capture/plan/query_check.hpp"
#include "capture/plan/tracked_table.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

#include <span>

extern "C" {
#include "access/table.h"
#include "utils/builtins.h"
#include "utils/plancache.h"
#include "utils/tuplestore.h"
}

OUTBOX_SQL_FUNCTION(outbox_payload_columns)

namespace outbox::capture {

namespace {

const char *style_of(Format format)
{
    switch (format) {
    case Format::int8_string:
    case Format::numeric_string:
    case Format::nested_strings:
        return "string";
    case Format::hidden:
        return "null";
    case Format::redacted:
        return "redact";
    case Format::sha256:
        return "sha256";
    default:
        return "plain";
    }
}

void add(const ReturnSetInfo &result, const char *part, TupleDesc attributes, std::span<const Column> columns)
{
    for (const Column &column : columns) {
        const auto *attribute = TupleDescAttr(attributes, column.index);
        Datum values[] = {CStringGetTextDatum(part), CStringGetTextDatum(NameStr(attribute->attname)),
                          ObjectIdGetDatum(attribute->atttypid),
                          BoolGetDatum(!pg::is_never_null(attributes, column.index)),
                          CStringGetTextDatum(style_of(column.format.format))};
        bool nulls[std::size(values)] = {};
        tuplestore_putvalues(result.setResult, result.setDesc, values, nulls);
    }
}

// The part of an item is "item of NAME" if it is a value, and "member of NAME" if it is an object.
void add_lists(const ReturnSetInfo &result, const EntityPlan &entity)
{
    for (const ListPlan &list : entity.lists)
        add(result, psprintf("%s of %s", list.has_objects ? "member" : "item", list.name), list.attributes,
            std::span(list.columns.columns, list.columns.count));
}

// A query that returns one JSON object has no known members.
void add_query(const ReturnSetInfo &result, const char *part, const Queries &queries, const Query &query)
{
    if (query.plan == nullptr)
        return;
    TupleDesc attributes = source_of(query.plan).resultDesc;
    const ColumnList list = shown_columns(queries, attributes);
    const bool is_values = &query == &queries.values;
    if (is_values || !is_whole_object(list))
        add(result, part, attributes,
            std::span(list.columns, list.count).subspan(is_values && queries.has_variant ? 1 : 0));
}

} // namespace

} // namespace outbox::capture

Datum outbox_payload_columns(PG_FUNCTION_ARGS)
{
    using namespace outbox::capture;
    outbox::pg::require_arguments(fcinfo, {"target"});
    outbox::pg::compat::init_materialized_srf(fcinfo);
    const auto &result = *reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo);
    Relation table = open_tracked(PG_GETARG_OID(0));
    const CapturePlan &plan = *plan_of(main_trigger(table), table);
    const Queries queries = plan.queries != nullptr ? *plan.queries : Queries{};
    const std::span own(plan.columns, plan.tells_of_another ? 0 : plan.column_count);
    add(result, "data", RelationGetDescr(table), own);
    if (plan.has_lists)
        add_lists(result, *plan.entity);
    add_query(result, "data", queries, queries.values);
    add_query(result, "data", queries, queries.data);
    if (queries.previous.plan == nullptr)
        add(result, "previous_attributes", RelationGetDescr(table), own);
    add_query(result, "previous_attributes", queries, queries.previous);
    if (plan.names_excluded_changes)
        add(result, "excluded_changes", RelationGetDescr(table),
            std::span(plan.watched_excluded.columns, plan.watched_excluded.count));
    table_close(table, AccessShareLock);
    return Datum{0};
}
