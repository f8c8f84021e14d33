#include "capture/lists/entity_plan.hpp"

#include "capture/lists/list_table.hpp"
#include "capture/rule/hypertable.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/shown_format.hpp"
#include "capture/rule/target.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_inherits.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

// Calls visit(relation) for each table that holds rows of this one. Lists do not read inheritance children.
template <typename F>
void for_each_partition(Relation table, EntityPlan *entity, F &&visit)
{
    const Oid oid = RelationGetRelid(table);
    const bool is_partitioned = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE;
    List *tables = is_partitioned ? find_all_inheritors(oid, AccessShareLock, nullptr) : list_make1_oid(oid);
    entity->tables = list_concat(entity->tables, tables);
    ListCell *cell = nullptr;
    foreach (cell, tables) {
        Relation partition = relation_open(lfirst_oid(cell), NoLock);
        check_capturable(partition);
        if (partition->rd_rel->relkind == RELKIND_RELATION)
            visit(partition);
        relation_close(partition, NoLock);
    }
}

Form_pg_attribute list_column(Relation table, const ListRule &list, const char *key, const char *name)
{
    const int place = require_column(table, name, psprintf("lists.%s.%s", list.name, key));
    return TupleDescAttr(RelationGetDescr(table), place);
}

void check_key(const Rule &rule, const ListRule &list, Relation table, const EntityKey &key)
{
    if (list.key.count != rule.entity_id.count)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("\"key\" of list \"%s\" does not match \"entity_id\"", list.name),
                errdetail("\"key\" has %d columns, and \"entity_id\" has %d.", list.key.count, rule.entity_id.count),
                errhint("Name one column for each column of \"entity_id\", in the same order."));
    for (int i = 0; i < list.key.count; i++) {
        const Oid type = getBaseType(list_column(table, list, "key", list.key.items[i])->atttypid);
        if (!are_comparable_keys(type, key.columns[i].type))
            ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH),
                    errmsg("column \"%s\" of list \"%s\" cannot refer to column \"%s\"", list.key.items[i], list.name,
                           rule.entity_id.items[i]),
                    errdetail("Their types are %s and %s.", format_type_be(type), format_type_be(key.columns[i].type)),
                    errhint("Give both columns the same type."));
    }
}

// Two members of one name would leave it to the reader which one counts.
void refuse_taken_name(const Rule &rule, const char *name, TupleDesc columns)
{
    const int place = find_column(columns, name);
    if ((place >= 0 && rule.captures(TupleDescAttr(columns, place))) || rule.enrich.has_name(name))
        ereport(ERROR, errcode(ERRCODE_DUPLICATE_COLUMN),
                errmsg("list \"%s\" has the name of another member of the payload", name),
                errhint("Choose another name, or exclude the column."));
}

void check_masks(const ListRule &list)
{
    for (const char *name : std::span(list.mask.names, list.mask.count))
        if (!list.value.has(name))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("list \"%s\" masks column \"%s\", which is not in its \"value\"", list.name, name),
                    errhint("Mask only columns that the list publishes."));
}

// A masked column does not sort the items, because their order would reveal something about its values.
void compile_values(const Rule &rule, const ListRule &list, Relation table, ListPlan *plan, EntityPlan *entity)
{
    const int count = list.value.count;
    plan->columns = {.count = count, .columns = pg::make_array<Column>(count).data()};
    plan->attributes = CreateTemplateTupleDesc(count);
    plan->order = pg::make_array<ItemOrder>(count);
    StringInfo signature = makeStringInfo();
    appendStringInfoString(signature, plan->member.data());
    for (const KeyColumn &column : entity->key.columns)
        appendStringInfo(signature, "%u,", column.type);
    for (int i = 0; i < count; i++) {
        Form_pg_attribute attribute = list_column(table, list, "value", list.value.items[i]);
        TupleDescCopyEntry(plan->attributes, static_cast<AttrNumber>(i + 1), RelationGetDescr(table),
                           attribute->attnum);
        TupleDescAttr(plan->attributes, i)->attnotnull =
            pg::is_never_null(RelationGetDescr(table), attribute->attnum - 1);
        Column &column = plan->columns.columns[i];
        column = describe_column(plan->attributes, i);
        if (column.format.format == Format::other)
            entity->settings |= settings_of_type(attribute->atttypid, &entity->row_types);
        column.format = shown_format(rule.numbers, list.mask, list.value.items[i], column.format);
        const Oid compare = lookup_type_cache(attribute->atttypid, TYPECACHE_CMP_PROC)->cmp_proc;
        if (OidIsValid(compare) && !is_masked(column.format))
            fmgr_info(compare, &plan->order[i].compare);
        plan->order[i].collation = attribute->attcollation;
        appendStringInfo(signature, ";%u", attribute->atttypid);
    }
    pg::compat::finalize_columns(plan->attributes);
    plan->signature = signature->data;
}

ListPartition compile_partition(const Rule &rule, const ListRule &list, Oid table, Relation partition,
                                EntityPlan *entity)
{
    TupleDesc columns = RelationGetDescr(partition);
    Condition *condition = compile_condition(condition_rule(rule, list, table), partition);
    ListPartition plan{.rows = KeyedTable(partition, entity->key, list.key, condition),
                       .condition = condition,
                       .values = pg::make_array<AttrNumber>(list.value.count),
                       .initiator_id = {.columns = pg::make_array<Column>(rule.initiator_id.count).data()}};
    for (int i = 0; i < list.value.count; i++)
        plan.values[i] = static_cast<AttrNumber>(find_column(columns, list.value.items[i]) + 1);
    for (const AttrNumber number : plan.values)
        plan.virtual_values.add(partition, table, rule.owner, number - 1);
    for (const char *name : std::span(rule.initiator_id.items, rule.initiator_id.count)) {
        const int place = find_stored_column(columns, name);
        if (place < 0 || list.mask.has_name(name))
            continue;
        plan.initiator_id.columns[plan.initiator_id.count++] = describe_column(columns, place);
        plan.attributes = std::max(plan.attributes, place + 1);
        entity->settings |= settings_of_type(TupleDescAttr(columns, place)->atttypid, &entity->row_types);
    }
    return plan;
}

void describe_list_error(void *name)
{
    errcontext("list \"%s\"", static_cast<const char *>(name));
}

ListPlan compile_list(const Rule &rule, const ListRule &list, EntityPlan *entity)
{
    refuse_taken_name(rule, list.name, entity->columns);
    check_masks(list);
    Relation table = open_list_table(rule, list);
    check_key(rule, list, table, entity->key);
    ListPlan plan{.name = pstrdup(list.name),
                  .member = member_key(list.name),
                  .table = RelationGetRelid(table),
                  .is_owned = table->rd_rel->relowner == rule.owner,
                  .has_objects = list.has_objects};
    require_readable(*entity, plan);
    compile_values(rule, list, table, &plan, entity);

    ErrorContextCallback description{
        .previous = error_context_stack, .callback = describe_list_error, .arg = const_cast<char *>(list.name)};
    error_context_stack = &description;
    for_each_partition(table, entity, [&](Relation partition) {
        plan.partitions.push_back(compile_partition(rule, list, plan.table, partition, entity));
    });
    if (table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
        plan.partitioned =
            new (palloc(sizeof(ListPartition))) ListPartition(compile_partition(rule, list, plan.table, table, entity));
    error_context_stack = description.previous;
    relation_close(table, NoLock);
    return plan;
}

} // namespace

EntityPlan *compile_entity(const Rule &rule, Relation table)
{
    auto *entity =
        new (palloc(sizeof(EntityPlan))) EntityPlan{.key = compile_entity_key(rule, RelationGetDescr(table)),
                                                    .owner = rule.owner,
                                                    .columns = CreateTupleDescCopyConstr(RelationGetDescr(table)),
                                                    .lists = pg::make_array<ListPlan>(rule.lists.size())};
    if (rule.lists.empty())
        return entity;
    if (is_hypertable(RelationGetRelid(table)))
        refuse_lists_of_hypertable(RelationGetRelid(table));
    for_each_partition(table, entity, [&](Relation partition) {
        entity->partitions.push_back(
            {.rows = KeyedTable(partition, entity->key, rule.entity_id, nullptr),
             .places =
                 partition != table ? pg::compat::map_columns(RelationGetDescr(partition), entity->columns) : nullptr});
    });
    for (std::size_t i = 0; i < rule.lists.size(); i++)
        entity->lists[i] = compile_list(rule, rule.lists[i], entity);
    return entity;
}

void require_readable(const EntityPlan &entity, const ListPlan &list)
{
    if (likely(list.is_owned) || pg::compat::owns_table(list.table, entity.owner))
        return;
    if (pg_class_aclcheck(list.table, entity.owner, ACL_SELECT) != ACLCHECK_OK ||
        check_enable_rls(list.table, entity.owner, true) == RLS_ENABLED)
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                errmsg("permission denied for table \"%s\" of list \"%s\"", get_rel_name(list.table), list.name),
                errdetail("Role \"%s\" owns the rule, and must be able to read every row of the table.",
                          GetUserNameFromId(entity.owner, false)),
                errhint("Give both tables the same owner, or grant SELECT on a table without row security."));
}

void require_list_triggers(const EntityPlan &entity, Oid parent)
{
    for (const ListPlan &list : entity.lists) {
        Relation table = relation_open(list.table, NoLock);
        if (find_list_trigger(table, parent) == nullptr)
            ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("table \"%s\" of list \"%s\" has no capture trigger", get_rel_name(list.table), list.name),
                    errdetail("Its changes would make no events."),
                    errhint("If it is the right table, create the trigger with SELECT outbox.alter_rule(%s, '{}').",
                            quote_literal_cstr(DatumGetCString(DirectFunctionCall1(regclassout, parent)))));
        relation_close(table, NoLock);
    }
}

void warn_of_incomplete_lists(const EntityPlan *entity)
{
    for (const ListPlan &list : entity != nullptr ? entity->lists : std::span<ListPlan>())
        warn_of_unlisted_children(list.table, list.name);
}

const ListPartition *find_partition(const ListPlan &list, Oid table)
{
    if (table == list.table && list.partitioned != nullptr)
        return list.partitioned;
    const ListPartition *found = std::ranges::find_if(
        list.partitions, [&](const ListPartition &partition) { return partition.rows.oid() == table; });
    return found != list.partitions.end() ? found : nullptr;
}

} // namespace outbox::capture
