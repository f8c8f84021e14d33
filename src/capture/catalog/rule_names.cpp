#include "capture/catalog/rule_names.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/rule/rule_sql.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/sql_tokens.hpp"
#include "pg/attempt.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "tcop/utility.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"
}

namespace outbox::capture {

namespace {

// Each name gets a row for each schema of the path, so a longer path is indexed as a varying one.
constexpr int max_indexed_schemas = 8;

// These two call visit(schema, name), with a null schema for a name that the search_path resolves. In SQL, that
// includes the name after a dot, because t.f can call the function f.
template <typename F>
void for_each_name_in_sql(const Rule &rule, F &&visit)
{
    for_each_sql(rule, [&](int, const char *sql) {
        const auto tokens = tokens_of(sql);
        for (std::size_t i = 0; i < tokens.size(); i++) {
            CHECK_FOR_INTERRUPTS();
            const std::string_view text = tokens[i].text;
            const bool is_operator = text.find_first_not_of("+-*/<>=~!@#%^&|`?") == std::string_view::npos;
            const char *name = is_operator ? pnstrdup(text.data(), text.size()) : tokens[i].name;
            if (name == nullptr)
                continue;
            visit(nullptr, name);
            if (i >= 2 && tokens[i - 1].text == "." && tokens[i - 2].name != nullptr)
                visit(tokens[i - 2].name, name);
        }
    });
}

template <typename F>
void for_each_name(const Rule &rule, F &&visit)
{
    for_each_name_in_sql(rule, visit);
    if (rule.has_sql() && rule.search_path.count > 0)
        visit(nullptr, whole_schema);
    for (const ListRule &list : rule.lists) {
        for_each_name_in_sql(condition_rule(rule, list, InvalidOid), visit);
        const RangeVar *table = nullptr;
        if (pg::attempt([&] { table = name_of_list_table(list); }) != nullptr)
            continue;
        visit(table->schemaname, table->relname);
        if (table->schemaname != nullptr)
            visit(table->schemaname, whole_schema);
    }
}

// A list of strings. NIL: they can change while the rule does not.
List *fixed_schemas(const Rule &rule)
{
    List *schemas = NIL;
    const char *path = rule.search_path.text();
    return path != nullptr && strcasestr(path, "$user") == nullptr &&
                   SplitIdentifierString(pstrdup(path), ',', &schemas)
               ? schemas
               : NIL;
}

bool path_may_find(const Rule &rule, const char *schema, const char *name)
{
    if (names_schema(rule, schema))
        return true;
    // An implicit schema comes last, so a tenant's own table hides a table of the same name there, but not a function.
    const bool is_relation = OidIsValid(get_relname_relid(name, get_namespace_oid(schema, true)));
    ListCell *cell = nullptr;
    foreach (cell, is_relation ? fixed_schemas(rule) : NIL)
        if (OidIsValid(get_relname_relid(name, get_namespace_oid(static_cast<const char *>(lfirst(cell)), true))))
            return false;
    return is_implicit_schema(schema);
}

// A visitor that looks for one object.
struct NameSearch {
    const char *schema;
    const char *name;
    bool is_named = false;
    bool depends_on_path = false;

    void operator()(const char *used_schema, const char *used_name)
    {
        if (strcmp(used_name, name) != 0)
            return;
        is_named |= schema == nullptr || (used_schema != nullptr && strcmp(used_schema, schema) == 0);
        depends_on_path |= used_schema == nullptr;
    }

    bool has_found(const Rule &rule) const
    {
        return is_named || (depends_on_path && path_may_find(rule, schema, name));
    }
};

void add_keys_of_rule(const Rule &rule, pg::Vector<IndexKey> *keys)
{
    List *path = fixed_schemas(rule);
    if (path == NIL || list_length(path) > max_indexed_schemas)
        path = lappend(NIL, pstrdup(varying_scope));
    for_each_name(rule, [&](const char *schema, const char *name) {
        if (schema != nullptr)
            keys->push_back(index_key(name, schema));
        for (int i = 0; schema == nullptr && i < list_length(path); i++)
            keys->push_back(index_key(name, static_cast<const char *>(list_nth(path, i))));
    });
    if (rule.entity.count > 0)
        keys->push_back(index_key(rule.entity.text(), entity_scope));
}

// A note (catalog/rule_notes.hpp) is a line of the comment.
void add_keys_of_notes(Oid trigger, pg::Vector<IndexKey> *keys)
{
    const char *comment = GetComment(trigger, TriggerRelationId, 0);
    for (const char *end = comment != nullptr ? strchr(comment, '\n') : nullptr; end != nullptr;
         end = strchr(end + 1, '\n'))
        keys->push_back(index_key({end + 1, strcspn(end + 1, "\n")}, note_scope));
}

void index_all_rules()
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules())
        index_rules_of(static_cast<StoredRule *>(lfirst(cell))->rule.table, OtherKeys::keep);
}

} // namespace

bool is_implicit_schema(const char *schema)
{
    return scan_catalog(ExtensionRelationId, Anum_pg_extension_extnamespace, get_namespace_oid(schema, true),
                        [](HeapTuple row) { return reinterpret_cast<Form_pg_extension>(GETSTRUCT(row))->oid; }) != NIL;
}

bool sql_may_name(const Rule &rule, const char *schema, const char *name)
{
    NameSearch search{schema, name};
    for_each_name_in_sql(rule, search);
    return search.has_found(rule);
}

bool may_name(const Rule &rule, const char *schema, const char *name)
{
    NameSearch search{schema, name};
    for_each_name(rule, search);
    return search.has_found(rule);
}

void index_rules_of(Oid table, OtherKeys others)
{
    if (!OidIsValid(table) || !OidIsValid(pg::function_oid("capture")))
        return;
    CommandCounterIncrement();
    pg::Vector<IndexKey> keys;
    ListCell *cell = nullptr;
    foreach (cell, rules_of(table)) {
        const auto &stored = *static_cast<StoredRule *>(lfirst(cell));
        add_keys_of_rule(stored.rule, &keys);
        add_keys_of_notes(stored.trigger.tgoid, &keys);
    }
    write_index(table, {keys.begin(), keys.end()}, others);
}

void index_rules_after(Node *statement)
{
    if (IsA(statement, CreateTrigStmt)) {
        index_rules_of(RangeVarGetRelid(castNode(CreateTrigStmt, statement)->relation, NoLock, true),
                       OtherKeys::remove);
    } else if (IsA(statement, CommentStmt) && castNode(CommentStmt, statement)->objtype == OBJECT_TRIGGER) {
        List *table = list_delete_last(list_copy(castNode(List, castNode(CommentStmt, statement)->object)));
        index_rules_of(RangeVarGetRelid(makeRangeVarFromNameList(table), NoLock, true), OtherKeys::keep);
    }
}

void unindex_dropped_rules()
{
    ListCell *cell = nullptr;
    foreach (cell,
             reported("SELECT CASE object_type WHEN 'table' THEN objid ELSE 0 END, address_names[2], address_names[1]"
                      " FROM pg_catalog.pg_event_trigger_dropped_objects()"
                      " WHERE object_type = 'table' AND NOT is_temporary OR object_type = 'trigger' AND original")) {
        const auto &[table, name, schema] = *static_cast<Reported *>(lfirst(cell));
        index_rules_of(OidIsValid(table) ? table : get_relname_relid(name, get_namespace_oid(schema, true)),
                       OtherKeys::remove);
    }
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_index_rules)

Datum outbox_index_rules(PG_FUNCTION_ARGS)
{
    PreventCommandIfReadOnly("outbox.index_rules()");
    outbox::capture::complete_index(outbox::capture::index_all_rules);
    PG_RETURN_VOID();
}
