// What a rule says about a table: defaults taken from the table, and names that must be columns of it.
#include "capture/rule/rule.hpp"

#include "capture/rule/defaults.hpp"
#include "capture/rule/search_path.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/sysattr.h"
#include "catalog/partition.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "lib/stringinfo.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/relcache.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *default_verbs[operation_count] = {"created", "updated", "deleted", "truncated"};

void default_to_column(Value *value, TupleDesc columns, const char *name)
{
    if (value->given)
        return;
    if (find_stored_column(columns, name) >= 0)
        *value = single_value(name);
    value->given = true;
}

enum class KeyKind : std::uint8_t { primary, replica_identity, unique, immediate, unvalidated };

bool is_key(HeapTuple tuple, TupleDesc columns, KeyKind kind)
{
    const auto *index = reinterpret_cast<Form_pg_index>(GETSTRUCT(tuple));
    if (kind == KeyKind::primary)
        return index->indisprimary;
    if ((kind == KeyKind::replica_identity && !index->indisreplident) ||
        (kind == KeyKind::immediate && !index->indimmediate))
        return false;
    const auto is_not_null = [&](AttrNumber number) {
        return number > 0 && (kind == KeyKind::unvalidated ? TupleDescAttr(columns, number - 1)->attnotnull
                                                           : pg::is_never_null(columns, number - 1));
    };
    return index->indisunique && index->indisvalid && heap_attisnull(tuple, Anum_pg_index_indpred, nullptr) &&
           std::all_of(index->indkey.values, index->indkey.values + index->indnkeyatts, is_not_null);
}

bool is_key(Oid index, TupleDesc columns, KeyKind kind)
{
    HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
    if (!HeapTupleIsValid(tuple))
        return false;
    const bool result = is_key(tuple, columns, kind);
    ReleaseSysCache(tuple);
    return result;
}

// The columns of an index, as names; none if there is no such index.
Value index_columns(Oid index_oid, TupleDesc columns)
{
    Value value{.given = true, .count = 0, .items = nullptr};
    HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index_oid));
    if (!HeapTupleIsValid(tuple))
        return value;

    auto *index = reinterpret_cast<Form_pg_index>(GETSTRUCT(tuple));
    value.items = static_cast<const char **>(palloc(sizeof(char *) * index->indnkeyatts));
    for (int i = 0; i < index->indnkeyatts; i++) {
        // A key has no expressions or system columns.
        Form_pg_attribute column = TupleDescAttr(columns, index->indkey.values[i] - 1);
        value.items[value.count++] = pstrdup(NameStr(column->attname));
    }
    ReleaseSysCache(tuple);
    return value;
}

// A hint that asks for a key would puzzle someone whose key only lacks validation.
const char *validation_hint(Relation table)
{
    TupleDesc columns = RelationGetDescr(table);
    for (int i = 0; i < columns->natts; i++)
        if (TupleDescAttr(columns, i)->attnotnull && !pg::is_never_null(columns, i))
            return psprintf(" Column \"%s\" counts as NOT NULL only after VALIDATE CONSTRAINT.",
                            NameStr(TupleDescAttr(columns, i)->attname));
    return "";
}

Value require_key_columns(Relation table)
{
    const Value key = key_columns(table);
    if (key.count == 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_TABLE_DEFINITION),
                errmsg("table \"%s\" has no primary key", RelationGetRelationName(table)),
                errdetail("Each event names the row it is about."),
                errhint("Add a primary key, or name the identifying columns: {\"entity_id\": [\"...\"]}.%s",
                        validation_hint(table)));
    return key;
}

// These go into headers and routing as they are.
void refuse_masked_identity(const Rule &rule, Relation table)
{
    for (const Value *value :
         {&rule.entity_id, &rule.ordering_key, &rule.workspace_id, &rule.project_id, &rule.initiator_id})
        for (int masked = 0; masked < rule.mask.count; masked++)
            if (const char *name = rule.mask.names[masked]; value->has(name))
                ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("column \"%s\" cannot be masked", name),
                        errdetail("It is part of the event's identity or context, which is sent as it is."),
                        errhint("Mask other columns, or identify the row by another one."), errtable(table));
}

} // namespace

bool is_stored(Form_pg_attribute column)
{
    return !column->attisdropped && !pg::is_virtual(column);
}

const char *list_columns(TupleDesc columns)
{
    StringInfoData list;
    initStringInfo(&list);
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        if (!column->attisdropped)
            appendStringInfo(&list, "%s%s", list.len > 0 ? ", " : "", NameStr(column->attname));
    }
    return list.data;
}

int find_column(TupleDesc columns, const char *name)
{
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        if (!column->attisdropped && strcmp(NameStr(column->attname), name) == 0)
            return i;
    }
    return -1;
}

int find_stored_column(TupleDesc columns, const char *name)
{
    const int place = find_column(columns, name);
    return place >= 0 && is_stored(TupleDescAttr(columns, place)) ? place : -1;
}

Oid key_index(Relation table)
{
    List *indexes = RelationGetIndexList(table);
    for (const KeyKind kind : {KeyKind::primary, KeyKind::replica_identity, KeyKind::unique}) {
        if (kind == KeyKind::replica_identity && table->rd_rel->relreplident != REPLICA_IDENTITY_INDEX)
            continue;
        ListCell *cell = nullptr;
        foreach (cell, indexes)
            if (is_key(lfirst_oid(cell), RelationGetDescr(table), kind))
                return lfirst_oid(cell);
    }
    return InvalidOid;
}

Value key_columns(Relation table)
{
    const Oid index = key_index(table);
    return index_columns(index, RelationGetDescr(table));
}

void default_to_unvalidated_key(Rule *rule, Relation table)
{
    if (rule->entity_id.given || OidIsValid(key_index(table)))
        return;
    ListCell *cell = nullptr;
    foreach (cell, RelationGetIndexList(table))
        if (!rule->entity_id.given && is_key(lfirst_oid(cell), RelationGetDescr(table), KeyKind::unvalidated))
            rule->entity_id = index_columns(lfirst_oid(cell), RelationGetDescr(table));
}

bool has_deferrable_key(Relation table, const Rule &rule)
{
    TupleDesc columns = RelationGetDescr(table);
    const Value entity_id = rule.entity_id.given ? rule.entity_id : key_columns(table);
    bool is_deferrable = false;
    ListCell *cell = nullptr;
    foreach (cell, RelationGetIndexList(table)) {
        if (!is_key(lfirst_oid(cell), columns, KeyKind::unique) ||
            entity_id.with(index_columns(lfirst_oid(cell), columns)).count > entity_id.count)
            continue;
        if (is_key(lfirst_oid(cell), columns, KeyKind::immediate))
            return false;
        is_deferrable = true;
    }
    return is_deferrable;
}

bool imply_coalescing(Rule *rule, Relation table)
{
    if (rule->coalesces() || rule->coalesce.is("false") ||
        (rule->serialize.count > 0 && !rule->serialize.is("commit")) || !has_deferrable_key(table, *rule))
        return false;
    rule->coalesce = single_value("true");
    return true;
}

bool has_unique_entities(Relation table, const Rule &rule)
{
    TupleDesc columns = RelationGetDescr(table);
    const auto is_covered = [&](const char *name) {
        const int number = find_column(columns, name) + 1;
        return rule.entity_id.has(name) ||
               has_partition_attrs(table, bms_make_singleton(number - FirstLowInvalidHeapAttributeNumber), nullptr);
    };
    ListCell *cell = nullptr;
    foreach (cell, RelationGetIndexList(table))
        if (is_key(lfirst_oid(cell), columns, KeyKind::unique))
            if (const Value key = index_columns(lfirst_oid(cell), columns);
                std::all_of(key.items, key.items + key.count, is_covered))
                return true;
    return false;
}

void require_unique_entities(Relation table, const Rule &rule)
{
    if (has_unique_entities(table, rule))
        return;
    ereport(ERROR, errcode(ERRCODE_INVALID_TABLE_DEFINITION),
            errmsg("\"entity_id\" of a coalescing rule must be a unique key of table \"%s\"",
                   RelationGetRelationName(table)),
            errdetail("Changes of different rows would be merged into one event."),
            errhint("Use the primary key, or a unique index on NOT NULL columns. To report rows as part of another "
                    "entity, give that entity's rule \"lists\".%s",
                    validation_hint(table)));
}

void complete_names(Rule *rule, const char *entity_name)
{
    if (!rule->entity.given)
        rule->entity = single_value(pstrdup(entity_name));
    if (!rule->prefix.given)
        rule->prefix = rule->entity;
    for (int i = 0; i < operation_count; i++)
        if (!rule->verbs[i].given)
            rule->verbs[i] = single_value(default_verbs[i]);
}

void complete_tenants(Rule *rule, Oid table)
{
    for (const auto &[value, column] :
         {std::pair(&rule->workspace_id, "workspace_id"), {&rule->project_id, "project_id"}})
        if (!value->given && get_attnum(table, column) != InvalidAttrNumber)
            *value = single_value(column);
}

void complete_search_path(Rule *rule, Oid schema)
{
    // Null, too: so the normal form of a rule without SQL is one to which SQL can be added.
    const char *name = rule->search_path.count > 0 || rule->has_sql() ? get_namespace_name(schema) : nullptr;
    if (name != nullptr) // another session may have dropped the table
        rule->search_path = single_value(absolute_path(*rule, name));
    rule->search_path.given = true;
}

void complete_rule(Rule *rule, Relation table, const char *entity_name)
{
    TupleDesc columns = RelationGetDescr(table);

    rule->table = RelationGetRelid(table);
    rule->owner = table->rd_rel->relowner;
    complete_names(rule, entity_name);
    if (!rule->entity_id.given)
        rule->entity_id = require_key_columns(table);

    for (const ColumnDefault &key : column_defaults)
        default_to_column(&(rule->*key.value), columns, key.column);
    complete_search_path(rule, RelationGetNamespace(table));
    refuse_masked_identity(*rule, table);
    check_search_path(*rule);
}

int require_column(Relation table, const char *name, const char *key)
{
    TupleDesc columns = RelationGetDescr(table);
    const int place = find_column(columns, name);
    if (place < 0)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN),
                errmsg("table \"%s\" has no column \"%s\" to capture", RelationGetRelationName(table), name),
                errdetail("The rule's key \"%s\" names it.", key),
                errhint("Columns that can be captured: %s.", list_columns(columns)));
    return place;
}

void check_columns(const Rule &rule, Relation table)
{
    ColumnKey keys[column_key_count];
    const int count = column_keys(rule, keys);
    for (int i = 0; i < count; i++)
        for (int item = 0; item < keys[i].count; item++)
            (void)require_column(table, keys[i].columns[item], keys[i].name);
}

} // namespace outbox::capture
