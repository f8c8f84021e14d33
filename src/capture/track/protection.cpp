#include "capture/track/protection.hpp"

#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/plan/initiator_settings.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/secret_columns.hpp"
#include "capture/rule/target.hpp"
#include "capture/watch/lost_triggers.hpp"
#include "capture/watch/vacated_names.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Without one of these, rows that were private are published, tenants get nothing, or the events' types or IDs change.
constexpr std::array protected_keys{"entity",     "prefix", "verbs",       "variant",      "condition",  "contract",
                                    "data_query", "lists",  "soft_delete", "workspace_id", "project_id", "entity_id"};

// Null: the object lacks the key.
const JsonbValue *find_member(JsonbContainer *object, const char *key)
{
    return getKeyJsonValueFromContainer(object, key, static_cast<int>(strlen(key)), nullptr);
}

bool names_key(Jsonb *call, const char *key)
{
    return find_member(&call->root, key) != nullptr;
}

const char *json_of_key(Jsonb *rule, const char *key)
{
    const JsonbValue *value = find_member(&rule->root, key);
    return value != nullptr ? JsonbToCString(nullptr, &JsonbValueToJsonb(const_cast<JsonbValue *>(value))->root, 0)
                            : "null";
}

std::optional<Rule> current_rule(Relation table)
{
    Rule current{};
    const Trigger *trigger = find_rule_trigger(table);
    if (trigger == nullptr || pg::attempt([&] { current = parse_trigger_rule(*trigger); }) != nullptr)
        return std::nullopt;
    return current;
}

// A tool that resets a database drops the tables and replays the migrations, whose first rule may be a weaker one.
bool starts_afresh(Relation table)
{
    const Oid oid = RelationGetRelid(table);
    return find_trigger(table, row_trigger_name) == nullptr && table_of_predecessor(oid) == InvalidOid &&
           !has_rows(oid);
}

bool replaces_whole_rule()
{
    const char *value = GetConfigOption("outbox.replace_rules", true, false);
    bool is_on = false;
    return value != nullptr && parse_bool(value, &is_on) && is_on;
}

// Of two keys that disagree about a column, the one that the call names wins.
void settle_include(Jsonb *call, Rule *rule)
{
    const Value included = rule->include;
    for (const char *column : std::span(included.items, included.count)) {
        const bool is_unlisted = rule->columns.count > 0 && !rule->columns.has(column);
        const char *other = is_unlisted ? "columns" : rule->exclude.has(column) ? "exclude" : "mask";
        if (!is_unlisted && !rule->exclude.has(column) && !rule->mask.has_name(column))
            continue;
        if (!names_key(call, "include")) {
            rule->include = rule->include.without(column);
        } else if (is_unlisted || names_key(call, other)) {
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("column \"%s\" is in \"include\", but \"%s\" hides it", column, other),
                    errhint("Change one of the two keys."));
        } else {
            rule->exclude = rule->exclude.without(column);
            rule->mask = rule->mask.without(column);
        }
    }
}

// An inheritance child has its parents' columns, but not their rules.
Value hidden_by_parents(Relation table)
{
    Value hidden{};
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(parents_of(RelationGetRelid(table)))) {
        const Rule &parent = static_cast<StoredRule *>(lfirst(cell))->rule;
        for (AttrNumber number = 1; const char *column = get_attname(parent.table, number, true); number++)
            if ((!parent.captures(column) || parent.mask.has_name(column)) && !parent.entity_id.has(column))
                hidden = hidden.with(column);
    }
    return hidden;
}

// While a table has lost its trigger, a hidden column can be renamed or copied unseen.
Value still_hidden(Relation table, const Rule &current)
{
    Value hidden = current.hidden;
    ListCell *cell = nullptr;
    if (current.hidden.count + current.exclude.count + current.mask.count > 0)
        foreach (cell, columns_changed_since_loss(RelationGetRelid(table)))
            hidden = hidden.with(static_cast<const char *>(lfirst(cell)));
    return hidden;
}

// In outbox.alter_rule(), {"mask": {"email": null}} names the column too.
Rule without_named_masks(Relation table, Jsonb *call, Rule current)
{
    const JsonbValue *masks = find_member(&call->root, "mask");
    if (masks == nullptr || masks->type != jbvBinary)
        return current;
    JsonbValue name;
    JsonbIterator *members = JsonbIteratorInit(masks->val.binary.data);
    while (const JsonbIteratorToken token = JsonbIteratorNext(&members, &name, true))
        if (token == WJB_KEY)
            current.mask = current.mask.without(
                resolve_column(RelationGetDescr(table), pnstrdup(name.val.string.val, name.val.string.len)));
    return current;
}

void refuse_dropped_keys(Relation table, Jsonb *call, const Rule &current, const Rule &rule)
{
    Jsonb *before = rule_to_jsonb(current, true);
    Jsonb *after = rule_to_jsonb(rule);
    for (const char *key : protected_keys) {
        const char *value = json_of_key(before, key);
        const bool follows_entity = strcmp(key, "prefix") == 0 && strcmp(value, json_of_key(before, "entity")) == 0;
        if (names_key(call, key) || follows_entity || strcmp(value, "null") == 0 || strcmp(value, "{}") == 0 ||
            strcmp(value, json_of_key(after, key)) == 0)
            continue;
        ereport(
            ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("new rule of table \"%s\" would lose the key \"%s\"", RelationGetRelationName(table), key),
            errdetail("The current rule has \"%s\": %s.", key, value),
            errhint("Repeat the key, or change single keys with outbox.alter_rule(). To give it up, add \"%s\": %s.",
                    key, json_of_key(after, key)),
            errtable(table));
    }
}

bool names_mask_of_list(Jsonb *call, const char *list)
{
    const JsonbValue *value = find_member(&call->root, "lists");
    for (const char *key : {list, "mask"})
        value = value != nullptr && value->type == jbvBinary ? find_member(value->val.binary.data, key) : nullptr;
    return value != nullptr;
}

void refuse_unmasked_lists(Relation table, Jsonb *call, const Rule &current, const Rule &rule)
{
    for (const ListRule &list : rule.lists)
        for (const ListRule &was : current.lists)
            for (const char *column : std::span(was.mask.names, was.mask.count))
                if (strcmp(list.name, was.name) == 0 && list.value.has(column) && !list.mask.has_name(column) &&
                    !names_mask_of_list(call, list.name))
                    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                            errmsg("new list \"%s\" would publish the masked column \"%s\"", list.name, column),
                            errhint("Repeat the list's \"mask\". To give it up, add \"mask\": null to the list."),
                            errtable(table));
}

[[noreturn]] void refuse_secret_key(Relation table, const char *column, const char *key, const char *json)
{
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("key \"%s\" of table \"%s\" looks like a secret, which every event would carry", column,
                   RelationGetRelationName(table)),
            errhint("Name other columns in \"%s\". If it is no secret, add \"%s\": %s.", key, key, json),
            errtable(table));
    pg_unreachable();
}

} // namespace

void add_safe_defaults(Relation table, Jsonb *call, Rule *rule)
{
    if (names_key(call, "initiator_id_setting"))
        check_setting_names(rule->initiator_id_setting, "initiator_id_setting");
    if (names_key(call, "initiator_type_setting"))
        check_setting_names(rule->initiator_type_setting, "initiator_type_setting");
    if (!has_deferrable_key(table, *rule) && rule->coalesce.is("false"))
        rule->coalesce = {};
    (void)imply_coalescing(rule, table);
    settle_include(call, rule);

    const Rule current = current_rule(table).value_or(Rule{});
    rule->hidden = rule->hidden.with(still_hidden(table, current)).with(hidden_by_parents(table));
    const Secrets secrets = find_secrets(*rule, table);
    rule->hidden = secrets.hidden;
    if (secrets.key != nullptr && !names_key(call, "entity_id") && !current.entity_id.has(secrets.key))
        refuse_secret_key(table, secrets.key, "entity_id", json_array_of(rule->entity_id));
    for (const auto &[value, name] : column_defaults)
        if (value != &Rule::soft_delete && rule->hidden.has(name) && !names_key(call, name) &&
            !(current.*value).has(name) && ((rule->*value).has(name) || !(rule->*value).given))
            refuse_secret_key(table, name, name, psprintf("\"%s\"", name));
}

void refuse_lost_protection(Relation table, Jsonb *call, const Rule &rule)
{
    const std::optional<Rule> current = current_rule(table);
    if (!current || replaces_whole_rule() || starts_afresh(table))
        return;
    if (const Value exposed = exposed_columns(table, without_named_masks(table, call, *current), rule);
        exposed.count > 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("new rule of table \"%s\" would publish hidden columns: %s", RelationGetRelationName(table),
                       json_array_of(exposed)),
                errhint("Name them in \"exclude\" or \"mask\". To publish them, add \"include\": %s.",
                        json_array_of(rule.include.with(exposed))),
                errtable(table));
    refuse_unmasked_lists(table, call, *current, rule);
    refuse_dropped_keys(table, call, *current, rule);
}

void report_hidden_columns(Relation table, Jsonb *call, const Rule &rule)
{
    const Rule current = current_rule(table).value_or(Rule{});
    note_hidden_columns(table, rule, current.hidden);
    warn_of_exposed_columns(table, without_named_masks(table, call, current), rule);
}

} // namespace outbox::capture
