#include "capture/rule/column_names.hpp"

#include "base/values.hpp"

namespace outbox::capture {

namespace {

void split_list(Value *value)
{
    char *rest = pstrdup(value->text());
    value->items = static_cast<const char **>(palloc(sizeof(char *) * (strlen(rest) + 1)));
    for (value->count = 0; rest != nullptr;)
        value->items[value->count++] = strsep(&rest, ",");
}

} // namespace

const char *resolve_column(TupleDesc columns, const char *name)
{
    if (find_column(columns, name) >= 0)
        return name;
    const std::string_view bare = trimmed(name);
    if (bare.size() > 2 && bare.front() == '"' && bare.back() == '"')
        return pnstrdup(&bare[1], bare.size() - 2);
    const char *found = nullptr;
    for (int i = 0; i < columns->natts; i++) {
        const char *candidate = NameStr(TupleDescAttr(columns, i)->attname);
        if (TupleDescAttr(columns, i)->attisdropped || !is_keyword(bare, candidate))
            continue;
        if (found != nullptr)
            ereport(ERROR, errcode(ERRCODE_AMBIGUOUS_COLUMN), errmsg("column name \"%s\" is ambiguous", name),
                    errhint("Write \"%s\" or \"%s\" exactly.", found, candidate));
        found = pstrdup(candidate);
    }
    return found != nullptr ? found : name;
}

void resolve_names(Value *value, const char *key, TupleDesc columns)
{
    if (value->count == 1 && value->names == nullptr && find_column(columns, value->text()) < 0)
        split_list(value);
    const char **names = value->names != nullptr ? value->names : value->items;
    for (int i = 0; i < value->count; i++) {
        names[i] = resolve_column(columns, names[i]);
        if (Value{.count = i, .items = names}.has(names[i]))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("rule key \"%s\" names column \"%s\" twice", key, names[i]),
                    errhint("Spell the name as the table does."));
    }
}

Rule resolve_columns(Rule rule, TupleDesc columns)
{
    ColumnKey keys[column_key_count];
    (void)column_keys(rule, keys);
    for (const ColumnKey &key : keys)
        resolve_names(&(rule.*key.value), key.name, columns);
    return parse_rule(rule_to_jsonb(rule, true)); // the resolved names may contradict each other
}

std::string_view letters_of(std::string_view name)
{
    auto *letters = static_cast<char *>(palloc0(name.size() + 1));
    char *end = letters;
    for (const char c : name)
        if (c != '_')
            *end++ = static_cast<char>(pg_ascii_tolower(c));
    return letters;
}

} // namespace outbox::capture
