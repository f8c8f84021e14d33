#include "capture/migration/hidden_columns.hpp"

#include "capture/migration/list_edit.hpp"
#include "capture/catalog/rule_notes.hpp"

extern "C" {
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using Kind = SchemaChange::Kind;

constexpr std::string_view by_exclusion = hiding_ways.front();
constexpr std::string_view by_default = hiding_ways[1];

// Null: the column has no mask.
const char *mask_of(const Value &masks, const char *column)
{
    for (int i = 0; i < masks.count; i++)
        if (strcmp(masks.names[i], column) == 0)
            return masks.items[i];
    return nullptr;
}

// Returns the way in which the name was hidden; null: it was not. The note is removed, because from now on the rule
// says whether the column is hidden, and its owner may decide to publish it.
const char *take_note(const StoredRule &stored, const char *column, const ListRule *list)
{
    const char *found = nullptr;
    for (const char *way : hiding_ways)
        if (remove_note(stored, hidden_note(column, list, way)) && found == nullptr)
            found = way;
    return found;
}

const char **appended(const char **strings, int count, const char *last)
{
    auto *copy = static_cast<const char **>(palloc(sizeof(char *) * (count + 1)));
    *std::copy_n(strings, count, copy) = last;
    return copy;
}

Value with_mask(const Value &masks, const char *column, const char *way)
{
    return {.given = true,
            .count = masks.count + 1,
            .items = appended(masks.items, masks.count, way),
            .names = appended(masks.names, masks.count, column)};
}

void report_hidden(const Rule &rule, const char *column, const ListRule *list, const char *way)
{
    ereport(NOTICE,
            errmsg("the rule of table \"%s\" %s the new %s", get_rel_name(rule.table),
                   way == by_exclusion || way == by_default ? "excludes" : "masks", column_phrase(column, list)),
            errdetail("The rule hid an earlier column of that name."),
            errhint("To publish it, change the rule with outbox.alter_rule()."));
}

// Why `hiding` cannot replace the rule; null: it can. A rule that is broken anyway publishes nothing until its repair.
const char *obstacle_to(const StoredRule &hiding, const StoredRule &stored)
{
    if (hiding.rule.columns.count > 0 && hiding.rule.exclude.count > 0)
        return "the key \"columns\" names it";
    const ErrorData *error = try_rule(hiding);
    return error != nullptr && try_rule(stored) == nullptr ? error->message : nullptr;
}

bool hide_in_table(StoredRule *stored, const char *column)
{
    const Rule &rule = stored->rule;
    const char *way = take_note(*stored, column, nullptr);
    StoredRule hiding = *stored;
    hiding.rule.hidden = rule.hidden.without(column); // as email_new was, before it became email
    if (way == nullptr || !hiding.rule.publishes(column) ||
        (way == by_default && (rule.include.has(column) || rule.columns.count > 0)))
        return false;
    hiding.rule.include = rule.include.without(column);
    if (way == by_exclusion)
        hiding.rule.exclude = rule.exclude.with(column);
    else if (way == by_default)
        hiding.rule.hidden = rule.hidden.with(column);
    else
        hiding.rule.mask = with_mask(rule.mask, column, way);
    if (const char *obstacle = obstacle_to(hiding, *stored)) {
        ereport(WARNING,
                errmsg("the new %s of table \"%s\" will be published", column_phrase(column, nullptr),
                       get_rel_name(rule.table)),
                errdetail("The rule hid an earlier column of that name, but cannot hide this one: %s.", obstacle),
                errhint("If it is confidential, change the rule with outbox.alter_rule() before the next write."));
        return false;
    }
    *stored = hiding;
    report_hidden(rule, column, nullptr, way);
    return true;
}

// A list publishes only the columns that it names, so this concerns one of those that is renamed.
bool hide_in_list(const StoredRule &stored, ListRule *list, const char *column)
{
    const char *way = take_note(stored, column, list);
    if (way == nullptr || way == by_exclusion || !list->value.has(column) || list->mask.has_name(column))
        return false;
    list->mask = with_mask(list->mask, column, way);
    report_hidden(stored.rule, column, list, way);
    return true;
}

} // namespace

void remember_hidden_column(const StoredRule &stored, const SchemaChange &change)
{
    if (change.kind != Kind::column_dropped && change.kind != Kind::column_renamed)
        return;
    const Rule &rule = stored.rule;
    if (change.object == rule.table && rule.hidden.has(change.name))
        add_note(stored, hidden_note(change.name, nullptr, by_default.data()));
    if (change.object == rule.table)
        if (const char *way = rule.exclude.has(change.name) ? hiding_ways.front() : mask_of(rule.mask, change.name))
            add_note(stored, hidden_note(change.name, nullptr, way));
    for (const ListRule &list : rule.lists)
        if (const char *way = mask_of(list.mask, change.name); way != nullptr && is_column_of(rule, list, change))
            add_note(stored, hidden_note(change.name, &list, way));
}

bool hide_replacement(StoredRule *stored, const SchemaChange &change)
{
    if (change.kind != Kind::column_added && change.kind != Kind::column_renamed)
        return false;
    const char *column = change.new_name != nullptr ? change.new_name : change.name;
    bool changed = change.object == stored->rule.table && hide_in_table(stored, column);
    for (ListRule &list : stored->rule.lists)
        if (is_column_of(stored->rule, list, change))
            changed |= hide_in_list(*stored, &list, column);
    return changed;
}

} // namespace outbox::capture
