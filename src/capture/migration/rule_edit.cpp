#include "capture/migration/rule_edit.hpp"

#include "capture/catalog/rule_names.hpp"
#include "capture/rule/rule_sql.hpp"
#include "capture/rule/sql_tokens.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Calls visit(key, position) for each key that names the column. Returns true if there is one.
template <typename F>
bool for_each_use(const Rule &rule, const char *column, F &&visit)
{
    bool found = false;
    ColumnKey keys[column_key_count];
    (void)column_keys(rule, keys);
    for (const ColumnKey &key : keys)
        for (int i = 0; i < key.count; i++)
            if (strcmp(key.columns[i], column) == 0) {
                visit(key, i);
                found = true;
                break;
            }
    return found;
}

// The error's position in the SQL; null if the error is about other SQL. Expressions are compiled as "SELECT (sql)".
const char *position_in(const char *sql, const ErrorData &error)
{
    const std::string_view compiled = error.internalquery;
    const int offset = pg_mbcharcliplen(compiled.data(), static_cast<int>(compiled.size()), error.internalpos - 1);
    if (compiled == sql)
        return sql + offset;
    if (compiled == psprintf("SELECT (%s)", sql) || compiled == psprintf("SELECT (%s\n)", sql))
        return sql + offset - strlen("SELECT (");
    return nullptr;
}

bool has_word(const char *message, const char *word)
{
    const auto in_word = [](char c) { return isalnum(static_cast<unsigned char>(c)) != 0 || c == '_'; };
    for (const char *at = strstr(message, word); at != nullptr; at = strstr(at + 1, word))
        if ((at == message || !in_word(at[-1])) && !in_word(at[strlen(word)]))
            return true;
    return false;
}

// Whether a string after the operator - or #- names the column, as in to_jsonb($1) - 'card' or - ARRAY['card', 'pin'].
// SQL that makes JSON of a row can blank a hidden column in many other ways, so any of its strings counts for that.
bool removes_member(const Rule &rule, const char *column, bool is_hidden)
{
    const auto converts_row = [](const Token &token) {
        return token.is_name("to_jsonb") || token.is_name("to_json") || token.is_name("row_to_json");
    };
    bool found = false;
    for_each_sql(rule, [&](int, const char *sql) {
        const auto tokens = tokens_of(sql);
        const bool may_blank = is_hidden && std::any_of(tokens.begin(), tokens.end(), converts_row);
        bool in_operand = false;
        bool in_array = false;
        for (const Token &token : tokens) {
            const bool is_string = token.name == nullptr && (token.text.ends_with('\'') || token.text.ends_with('$'));
            found |= (in_operand || may_blank) && is_string &&
                     has_word(pnstrdup(token.text.data(), token.text.size()), column);
            in_array = in_operand && token.text != "]" && (in_array || token.text == "[");
            in_operand = token.text == "-" || token.text == "#-" ||
                         (in_operand && (in_array || token.text == "(" || token.is_name("array")));
        }
    });
    return found;
}

} // namespace

void refuse_rename_of_removed_member(const StoredRule &stored, const SchemaChange &change)
{
    const Rule &rule = stored.rule;
    const bool is_hidden =
        change.object == rule.table && (rule.exclude.has(change.name) || rule.mask.has_name(change.name));
    if (!removes_member(rule, change.name, is_hidden) || removes_member(rule, change.new_name, is_hidden) ||
        (change.object != rule.table && !sql_may_name(rule, change.schema, get_rel_name(change.object))))
        return;
    ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg("this change could make the rule of table \"%s\" publish column \"%s\"", get_rel_name(rule.table),
                   change.new_name),
            errdetail("Its SQL removes the member '%s' from JSON, and a string does not follow a rename.", change.name),
            errhint("Let the SQL remove '%s' too, and then rename the column. %s", change.new_name, hint_for(stored)));
}

void remove_item(Value *value, int position)
{
    for (const char **list : {value->items, value->names})
        if (list != nullptr)
            std::copy(list + position + 1, list + value->count, list + position);
    value->count--;
}

// The error points to the start of the reference, such as the "t" of t.name.
bool rename_at_error(Rule *rule, const ErrorData *error, const SchemaChange &change)
{
    const int undefined = change.is_of_column() ? ERRCODE_UNDEFINED_COLUMN : ERRCODE_UNDEFINED_TABLE;
    if (error == nullptr || error->sqlerrcode != undefined || error->internalquery == nullptr ||
        !has_word(error->message, change.name))
        return false;
    for (const Value &value : rule->sql())
        for (const char *&sql : std::span(value.items, value.count))
            if (const char *position = position_in(sql, *error))
                for (const Token &token : tokens_of(sql))
                    if (token.text.data() >= position && token.is_name(change.name)) {
                        sql = replace_token(sql, token, quote_identifier(change.new_name));
                        return true;
                    }
    return false;
}

bool is_in_keys(const Rule &rule, const char *column)
{
    return for_each_use(rule, column, [](const ColumnKey &, int) {});
}

bool rename_in_keys(Rule *rule, const char *column, const char *new_name)
{
    for (const ColumnDefault &key : column_defaults)
        if (!(rule->*key.value).given && strcmp(key.column, column) == 0)
            rule->*key.value = single_value(column);
    return for_each_use(*rule, column, [&](const ColumnKey &key, int position) { key.columns[position] = new_name; });
}

bool drop_from_keys(StoredRule *stored, const char *column)
{
    Rule &rule = stored->rule;
    const char *table = get_rel_name(rule.table);
    return for_each_use(rule, column, [&](const ColumnKey &key, int position) {
        // An empty list would mean every column. The row's identity takes its place, which exposes nothing.
        const bool emptied = key.count == 1 && (key.value == &Rule::columns || key.value == &Rule::watch);
        if (key.value == &Rule::entity_id || key.value == &Rule::ordering_key || (emptied && !rule.entity_id.given))
            ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                    errmsg("cannot drop column \"%s\" of table \"%s\" because its rule depends on it", column, table),
                    errdetail("Key \"%s\" of the rule of trigger \"%s\" names the column.", key.name,
                              stored->trigger.tgname),
                    errhint("%s", hint_for(*stored)));
        if (emptied)
            rule.*key.value = rule.entity_id;
        else
            remove_item(&(rule.*key.value), position);
        ereport(NOTICE, errmsg("removed column \"%s\" from rule key \"%s\" of table \"%s\"", column, key.name, table),
                emptied ? errdetail("The key now lists the columns of \"entity_id\".") : 0);
    });
}

bool rename_in_sql(StoredRule *stored, const SchemaChange &change)
{
    bool changed = false;
    while (rename_at_error(&stored->rule, try_rule(*stored), change))
        changed = true;
    return changed;
}

} // namespace outbox::capture
