#include "capture/plan/plan.hpp"

#include "capture/rule/condition.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/plan/initiator_settings.hpp"
#include "capture/plan/queries.hpp"
#include "capture/rule/schema_history.hpp"
#include "capture/rule/shown_format.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

constexpr int event_type_limit = 255; // bytes: an AMQP routing key
constexpr int first_payload_size = 1024;

Column compile_column(TupleDesc columns, int index, CapturePlan *plan)
{
    const Column column = describe_column(columns, index);
    if (column.format.format == Format::other)
        plan->settings |= settings_of_type(TupleDescAttr(columns, index)->atttypid, &plan->relations);
    plan->attributes = std::max(plan->attributes, index + 1);
    return column;
}

ColumnList compile_list(const Value &names, TupleDesc columns, CapturePlan *plan)
{
    ColumnList list{.count = 0, .columns = nullptr};
    if (names.count == 0)
        return list;
    list.columns = static_cast<Column *>(palloc(sizeof(Column) * names.count));
    for (int i = 0; i < names.count; i++)
        list.columns[list.count++] = compile_column(columns, find_column(columns, names.items[i]), plan);
    return list;
}

void compile_captured_columns(Rule rule, Relation table, CapturePlan *plan)
{
    if (rule.data_query.count > 0) // the columns are then only compared
        rule.hidden = {};
    TupleDesc columns = RelationGetDescr(table);
    plan->columns = static_cast<Column *>(palloc(sizeof(Column) * std::max(columns->natts, 1)));
    for (int i = 0; i < columns->natts; i++) {
        if (!rule.captures(TupleDescAttr(columns, i)))
            continue;
        const char *name = NameStr(TupleDescAttr(columns, i)->attname);
        Column *column = &plan->columns[plan->column_count++];
        *column = compile_column(columns, i, plan);
        column->format = shown_format(rule.numbers, rule.mask, name, column->format);
        column->ignored = rule.ignore.has(name);
    }
    if (plan->column_count == 0 && rule.hidden.count == 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("the rule leaves no column of table \"%s\" to capture", RelationGetRelationName(table)),
                errhint("Exclude fewer columns."), errtable(table));
}

void compile_excluded_changes(const Rule &rule, TupleDesc columns, CapturePlan *plan)
{
    plan->names_excluded_changes = true;
    ColumnList &list = plan->watched_excluded;
    list.columns = static_cast<Column *>(palloc(sizeof(Column) * plan->watch.count));
    for (int i = 0; i < plan->watch.count; i++)
        if (!rule.captures(TupleDescAttr(columns, plan->watch.columns[i].index)))
            list.columns[list.count++] = plan->watch.columns[i];
}

void compile_virtual_columns(const Rule &rule, Relation table, CapturePlan *plan)
{
    for (const Value &names : {rule.columns, rule.watch, rule.entity_id, rule.ordering_key, rule.workspace_id,
                               rule.project_id, rule.initiator_id, rule.soft_delete})
        for (const char *name : std::span(names.items, names.count))
            plan->virtual_columns.add(table, rule.table, rule.owner, find_column(RelationGetDescr(table), name));
}

// Two members of one name would leave it to the reader which one counts.
void refuse_enriched_columns(const Rule &rule, Relation table, const CapturePlan &plan)
{
    for (int i = 0; i < plan.column_count; i++) {
        const char *column = NameStr(TupleDescAttr(RelationGetDescr(table), plan.columns[i].index)->attname);
        for (int name = 0; name < rule.enrich.count; name++)
            if (strcmp(rule.enrich.names[name], column) == 0)
                ereport(ERROR, errcode(ERRCODE_DUPLICATE_COLUMN),
                        errmsg("rule key \"enrich\" names \"%s\", which is a captured column", column),
                        errhint("Exclude the column, or choose another name."));
    }
}

text *optional_text(const Value &value)
{
    return value.count > 0 ? cstring_to_text(value.text()) : nullptr;
}

// What an event is called and says of itself, whatever its row is.
void compile_names(const Rule &rule, CapturePlan *plan)
{
    for (int i = 0; i < operation_count; i++) {
        if (rule.verbs[i].count == 0)
            continue;
        plan->verbs[i] = pstrdup(rule.verbs[i].text());
        plan->event_types[i] = event_type_of(rule.prefix.text(), rule.verbs[i].text());
    }
    plan->tenants = rule.tenants();
    plan->reports_removals = rule.reports_removals();
    plan->entity_type = cstring_to_text(rule.entity.text());
    plan->prefix = pstrdup(rule.prefix.text());
    plan->schema_version = rule.contract.count > 0 ? newest_version("rule", rule.prefix.text()).as_text()
                                                   : optional_text(rule.schema_version);
    plan->initiator_type_settings = compile_settings(rule.initiator_type_setting, "initiator_type");
    plan->initiator_id_settings = compile_settings(rule.initiator_id_setting, "initiator_id");
}

// True if the ordering key is the table's primary key, and not also a reference to a row of another table.
bool owns_key(const Rule &rule, Relation table)
{
    const Value &key = rule.ordering_key.count > 0 ? rule.ordering_key : rule.entity_id;
    const Value primary = key_columns(table);
    if (primary.count != key.count ||
        !std::all_of(key.items, key.items + key.count, [&](const char *name) { return primary.has(name); }))
        return false;
    const auto in_key = [&](AttrNumber number) {
        return key.has(NameStr(TupleDescAttr(RelationGetDescr(table), number - 1)->attname));
    };
    ListCell *cell = nullptr;
    foreach (cell, RelationGetFKeyList(table)) {
        const auto *reference = lfirst_node(ForeignKeyCacheInfo, cell);
        if (std::count_if(reference->conkey, reference->conkey + reference->nkeys, in_key) == key.count)
            return false;
    }
    return true;
}

// The queue locks the entity, and builds its event, in place of what "serialize" does for other rules.
void compile_coalescing(const Rule &rule, Relation table, CapturePlan *plan)
{
    plan->coalesces = true;
    plan->has_lists = !rule.lists.empty();
    plan->serialize |= plan->has_lists;
    plan->at_commit = false;
    plan->entity = compile_entity(rule, table);
    plan->settings |= plan->entity->settings;
    plan->relations = list_concat(list_concat(plan->relations, plan->entity->tables), plan->entity->row_types);
}

CapturePlan *empty_plan(const Rule &rule)
{
    auto *plan = static_cast<CapturePlan *>(palloc0(sizeof(CapturePlan)));
    plan->payload_size = first_payload_size;
    plan->table = rule.table;
    plan->owner = rule.owner;
    plan->relations = list_make1_oid(rule.table);
    return plan;
}

} // namespace

text *event_type_of(const char *prefix, const char *verb)
{
    const char *type = psprintf("%s.%s", prefix, verb);
    if (strlen(type) > event_type_limit)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("event type \"%.*s...\" is too long", pg_mbcliplen(type, event_type_limit, 60), type),
                errdetail("It has %zu bytes; %d are allowed.", strlen(type), event_type_limit),
                errhint("Shorten the rule's \"prefix\" (or what its \"variant\" gives) or its verb."));
    return cstring_to_text(type);
}

Row row_of(const CapturePlan &plan, TupleTableSlot *slot)
{
    if (unlikely(!plan.virtual_columns.empty()))
        return plan.virtual_columns.row_of(slot);
    slot_getsomeattrs(slot, plan.attributes);
    return Row{.values = slot->tts_values, .nulls = slot->tts_isnull};
}

CapturePlan *compile_plan(const Rule &rule, Relation table)
{
    check_columns(rule, table);

    TupleDesc columns = RelationGetDescr(table);
    CapturePlan *plan = empty_plan(rule);
    compile_captured_columns(rule, table, plan);
    refuse_enriched_columns(rule, table, *plan);
    plan->condition = compile_condition(rule, table);
    plan->watch = compile_list(rule.watch, columns, plan);
    if (rule.excluded_changes.is("true"))
        compile_excluded_changes(rule, columns, plan);
    plan->entity_id = compile_list(rule.entity_id, columns, plan);
    plan->identity = compile_list(rule.entity_id, columns, plan);
    if (rule.numbers.is("string"))
        write_numbers_as_strings(plan->identity);
    plan->ordering_key = compile_list(rule.ordering_key, columns, plan);
    plan->workspace_id = compile_list(rule.workspace_id, columns, plan);
    plan->project_id = compile_list(rule.project_id, columns, plan);
    plan->initiator_id = compile_list(rule.initiator_id, columns, plan);
    plan->soft_delete = compile_soft_delete(rule, table);
    plan->attributes = std::max(plan->attributes, plan->soft_delete.index + 1);
    compile_virtual_columns(rule, table, plan);

    compile_names(rule, plan);
    plan->max_payload_size = rule.max_event_size.count > 0 ? pg_strtoint32(rule.max_event_size.text()) : 0;
    plan->truncate_oversize = rule.on_oversize.is("truncate");
    plan->record_failures = rule.on_failure.is("record");
    plan->queries = compile_queries(rule, table);
    const bool reads_tables = plan->queries != nullptr && plan->queries->reads_tables;
    plan->at_commit = rule.serialize.is("commit");
    plan->serialize = plan->at_commit || rule.serialize.is("true") || (reads_tables && !rule.serialize.is("false"));
    plan->tells_of_another = rule.data_query.count > 0;
    plan->splits_key_changes =
        rule.reports_key_changes() && has_unique_entities(table, rule) && !has_deferrable_key(table, rule);
    plan->owns_key = plan->serialize && !plan->tells_of_another && owns_key(rule, table);
    if (rule.coalesces())
        compile_coalescing(rule, table, plan);
    return plan;
}

CapturePlan *compile_partition_plan(const Rule &rule, Relation partition)
{
    CapturePlan *plan = empty_plan(rule);
    plan->coalesces = true;
    plan->record_failures = rule.on_failure.is("record");
    plan->places = pg::compat::map_columns(RelationGetDescr(partition),
                                           lookup_rowtype_tupdesc_copy(get_rel_type_id(rule.table), -1));
    return plan;
}

CapturePlan *compile_table_plan(const Rule &rule)
{
    CapturePlan *plan = empty_plan(rule);
    compile_names(rule, plan);
    return plan;
}

} // namespace outbox::capture
