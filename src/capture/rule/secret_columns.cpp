#include "capture/rule/secret_columns.hpp"

#include "log/as_owner.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

Value inputs_of(Relation table, Form_pg_attribute column)
{
    Value inputs{};
    if (column->attgenerated == '\0')
        return inputs;
    ListCell *cell = nullptr;
    foreach (cell, pull_var_clause(build_column_default(table, column->attnum), 0))
        inputs = inputs.with(get_attname(RelationGetRelid(table), lfirst_node(Var, cell)->varattno, false));
    return inputs;
}

// From the relation cache, because a migration's snapshot may be older than the columns.
const char *columns_as_json(Relation table, const Value &added)
{
    StringInfo json = makeStringInfo();
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        if (!is_stored(column))
            continue;
        appendStringInfo(json, R"(%s{"type": %u, "is_new": %s, "inputs": %s, "name": )", json->len > 0 ? ", " : "",
                         getBaseType(column->atttypid), added.has(NameStr(column->attname)) ? "true" : "false",
                         json_array_of(inputs_of(table, column)));
        escape_json(json, NameStr(column->attname));
        appendStringInfoChar(json, '}');
    }
    return psprintf("[%s]", json->data);
}

} // namespace

const char *json_array_of(const Value &value)
{
    StringInfo json = makeStringInfo();
    for (const char *item : std::span(value.items, value.count)) {
        appendStringInfoString(json, json->len > 0 ? ", " : "");
        escape_json(json, item);
    }
    return psprintf("[%s]", json->data);
}

Secrets find_secrets(Rule rule, Relation table, const Value &added)
{
    if (!rule.entity_id.given)
        rule.entity_id = key_columns(table);
    const char *name = pstrdup(RelationGetRelationName(table));
    const char *columns = columns_as_json(table, added);
    const char *keys = JsonbToCString(nullptr, &rule_to_jsonb(rule)->root, 0);
    Secrets secrets{};
    const auto add = [&](const char *column, bool is_hidden) {
        if (is_hidden)
            secrets.hidden = secrets.hidden.with(column);
        else if (rule.entity_id.has(column) && !rule.include.has(column) && !rule.columns.has(column))
            secrets.key = column;
    };
    pg::entry([&] {
        log::as_owner([&] {
            static pg::Query<std::string, bool> select("SELECT * FROM outbox.secret_columns($1, $2::jsonb, $3::jsonb)");
            for (const auto &row : select({name, columns, keys}))
                pg::call([&] { add(pstrdup(std::get<0>(row).c_str()), std::get<1>(row)); });
        });
    });
    return secrets;
}

void note_hidden_columns(Relation table, const Rule &rule, const Value &before)
{
    Value fresh{};
    for (const char *column : std::span(rule.hidden.items, rule.hidden.count))
        if (!before.has(column))
            fresh = fresh.with(column);
    if (fresh.count > 0)
        ereport(NOTICE,
                errmsg("events of table \"%s\" omit columns that may hold secrets: %s", RelationGetRelationName(table),
                       json_array_of(fresh)),
                errhint("To publish them, set \"include\": %s with outbox.alter_rule().",
                        json_array_of(rule.include.with(fresh))));
}

Value exposed_columns(Relation table, const Rule &current, const Rule &rule)
{
    Value exposed{};
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        const char *name = NameStr(column->attname);
        // A list of columns has to name a masked one anyway.
        const bool is_named = rule.include.has(name) || (rule.columns.has(name) && !current.columns.has(name)) ||
                              rule.entity_id.has(name);
        if (rule.captures(column) && !rule.mask.has_name(name) && !is_named &&
            (!current.captures(name) || current.mask.has_name(name)) && !current.entity_id.has(name))
            exposed = exposed.with(pstrdup(name));
    }
    return exposed;
}

void warn_of_exposed_columns(Relation table, const Rule &current, const Rule &rule)
{
    if (const Value exposed = exposed_columns(table, current, rule); exposed.count > 0)
        ereport(WARNING,
                errmsg("new rule of table \"%s\" publishes previously hidden columns: %s",
                       RelationGetRelationName(table), json_array_of(exposed)),
                errhint("Name them in \"exclude\" or \"mask\" to keep them hidden."));
}

} // namespace outbox::capture
