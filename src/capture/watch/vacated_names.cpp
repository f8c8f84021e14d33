#include "capture/watch/vacated_names.hpp"

#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/target.hpp"
#include "capture/rule/secret_columns.hpp"
#include "capture/catalog/own_commands.hpp"
#include "capture/catalog/own_tables.hpp"
#include "capture/catalog/rule_notes.hpp"
#include "log/as_owner.hpp"
#include "pg/attempt.hpp"
#include "pg/before_commit.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/table_owner.hpp"
#include "pg/transaction_list.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "commands/comment.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// A table that has a successor is retired. Its later names, such as "tmp" in a swap, mean nothing to the application.
constexpr const char *insert_vacated = R"sql(
    INSERT INTO outbox.vacated_name (schema_name, table_name, is_list, source, owner, rule, comment)
    SELECT $1, $2, $3, $4, pg_get_userbyid($5), nullif($6, ''), nullif($7, '')
     WHERE $3 OR NOT EXISTS (
               SELECT FROM outbox.vacated_name
                WHERE schema_name = $1::name AND source = $4 AND NOT is_list
                  AND (SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
                        WHERE (nspname, relname) = (schema_name, table_name) AND relkind IN ('r', 'p')) <> source)
        ON CONFLICT (schema_name, table_name, is_list) DO UPDATE
       SET (source, owner, rule, comment, vacated_at) = (excluded.source, excluded.owner, excluded.rule, excluded.comment, now()))sql";

// The rule may have changed since the table lost its earlier names.
constexpr const char *refresh_vacated = R"sql(
    UPDATE outbox.vacated_name SET (owner, rule, comment) = (pg_get_userbyid($2), $3, nullif($4, ''))
     WHERE source = $1 AND NOT is_list)sql";

// While the predecessor is still tracked under another name, its trigger has the current rule.
constexpr const char *select_vacated = R"sql(
    SELECT is_list, coalesce(relowner = $3, owner = pg_get_userbyid($3), false),
           CASE WHEN t.oid IS NULL THEN rule ELSE outbox.rule_of(tgargs)::text END,
           coalesce(obj_description(t.oid, 'pg_trigger'), comment), coalesce(source::oid, 0)
      FROM outbox.vacated_name
      LEFT JOIN pg_trigger AS t ON (tgrelid, tgname, tgfoid) = (source, '!outbox_capture', 'outbox.capture'::regproc) AND NOT is_list
      LEFT JOIN pg_class AS c ON c.oid = tgrelid
     WHERE schema_name = $1::name AND table_name = $2::name)sql";

constexpr const char *select_hidden_by_view = R"sql(
    SELECT FROM outbox.vacated_name
     WHERE schema_name = $1::name AND table_name = $2::name AND NOT is_list AND NOT outbox.is_compatibility_view($3, source, false))sql";

// A copy may already have a column that the predecessor would have hidden on its return. A rule with "columns"
// publishes no others anyway.
constexpr const char *hide_returned_columns = R"sql(
    SELECT $1::jsonb || jsonb_strip_nulls(jsonb_build_object(
               'exclude', coalesce(nullif($1::jsonb -> 'exclude', 'null'), '[]') || jsonb_agg(attname) FILTER (WHERE way = 'exclude'),
               'mask', coalesce(nullif($1::jsonb -> 'mask', 'null'), '{}') || jsonb_object_agg(attname, way) FILTER (WHERE way NOT IN ('exclude', 'default')),
               'hidden', coalesce($1::jsonb -> 'hidden', '[]') || jsonb_agg(attname) FILTER (WHERE way = 'default')))
      FROM unnest($2, $3) AS hidden (attname, way)
     WHERE $1::jsonb ->> 'columns' IS NULL AND ($1::jsonb -> 'exclude' ? attname OR $1::jsonb -> 'mask' ? attname
                                                OR $1::jsonb -> 'hidden' ? attname) IS NOT TRUE)sql";

// If the table has returned to its own name, those that it had in between mean nothing either.
constexpr const char *delete_vacated = R"sql(
    WITH settled AS (
        DELETE FROM outbox.vacated_name WHERE schema_name = $1::name AND table_name = $2::name AND is_list = $3 RETURNING source
    )
    DELETE FROM outbox.vacated_name
     WHERE schema_name = $1::name AND table_name <> $2::name AND NOT is_list AND source = $4 AND $4 IN (TABLE settled))sql";

// The OID of a dropped table may be used again.
constexpr const char *forget_dropped_sources = R"sql(
    UPDATE outbox.vacated_name SET source = NULL
     WHERE source::oid = ANY (ARRAY(SELECT objid FROM pg_event_trigger_dropped_objects() WHERE object_type = 'table')))sql";

// A table that takes over such a contract may start at an earlier version, see outbox.record_contract().
constexpr const char *orphan_contracts = R"sql(
    UPDATE outbox.schema_history SET target = NULL
     WHERE target = ANY (ARRAY(SELECT object_identity FROM pg_event_trigger_dropped_objects() WHERE object_type = 'table')))sql";

// A table that has lost its triggers still counts as captured. It is looked up first, so that only such a table waits
// for outbox.vacated_name.
constexpr const char *select_drops_without_trigger = R"sql(
    SELECT objid, schema_name, object_name FROM pg_event_trigger_dropped_objects()
     WHERE object_type = 'table' AND objid IN (SELECT target FROM outbox.lost_trigger))sql";

constexpr const char *follow_drop_without_trigger = R"sql(
    INSERT INTO outbox.vacated_name (schema_name, table_name, is_list, rule, comment)
    SELECT $1, $2, false, rule, comment FROM outbox.lost_trigger WHERE target = $3
     ORDER BY trigger_name
        ON CONFLICT DO NOTHING)sql";

constexpr const char *follow_rename_without_trigger = R"sql(
    INSERT INTO outbox.vacated_name (schema_name, table_name, is_list, source, owner, rule, comment)
    SELECT $1, $2, false, target, pg_get_userbyid($4), rule, comment FROM outbox.lost_trigger WHERE target = $3
     ORDER BY trigger_name
        ON CONFLICT DO NOTHING)sql";

struct TableName {
    const char *schema;
    const char *name;
};

struct Predecessor {
    bool was_tracked;
    bool was_list;
    bool has_same_owner;
    char *rule;
    const char *comment;
    Oid table; // InvalidOid: it was dropped
};

pg::TransactionList<TableName> names_to_check;

// The body is in the C++ regime.
template <typename F>
void with_vacated_names(F &&body)
{
    if (!pg::is_update_pending())
        pg::entry([&] { log::as_owner(body); });
}

bool is_permanent_table(Oid relation)
{
    const char kind = get_rel_relkind(relation);
    return (kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE) &&
           get_rel_persistence(relation) != RELPERSISTENCE_TEMP;
}

bool is_view(Oid relation)
{
    const char kind = get_rel_relkind(relation);
    return (kind == RELKIND_VIEW || kind == RELKIND_MATVIEW) && get_rel_persistence(relation) != RELPERSISTENCE_TEMP;
}

bool is_tracked_or_adopted(Oid table)
{
    return has_trigger_of(table, "capture") || has_trigger_of(table, "adopted_row");
}

TableName current_name(Oid table)
{
    return {get_namespace_name(get_rel_namespace(table)), get_rel_name(table)};
}

Predecessor predecessor_of(Oid table)
{
    const TableName name = current_name(table);
    const Oid owner = pg::table_owner(table);
    Predecessor found{};
    if (name.schema == nullptr || name.name == nullptr)
        return found;
    with_vacated_names([&] {
        for (const auto &row :
             pg::select<bool, bool, pg::Value, pg::Value, Oid>(select_vacated, {name.schema, name.name, owner}))
            pg::call([&] {
                const auto &[is_list, has_same_owner, rule, comment, source] = row;
                (is_list ? found.was_list : found.was_tracked) = true;
                if (rule) {
                    found.rule = pstrdup(rule->c_str());
                    found.has_same_owner = has_same_owner;
                    found.table = source;
                }
                if (comment && !is_list)
                    found.comment = pstrdup(comment->c_str());
            });
    });
    return found;
}

void forget_name(Oid table, bool is_list)
{
    const TableName name = current_name(table);
    with_vacated_names([&] { (void)pg::change(delete_vacated, {name.schema, name.name, is_list, table}); });
}

// The name stays vacated under a compatibility view, which may be redefined or replaced later.
void warn_of_view(Oid view)
{
    const TableName name = current_name(view);
    bool ends_capture = false;
    with_vacated_names([&] {
        ends_capture = !pg::select<>(select_hidden_by_view, {name.schema, name.name, view}).empty();
    });
    if (ends_capture)
        ereport(WARNING, errmsg("the new view \"%s\" shows rows that are not tracked", name.name),
                errdetail("It has taken the name of a tracked or adopted table."),
                errhint("Track or adopt the tables that it reads; outbox.vacated_name has the old rule. If it should "
                        "make no events, call outbox.untrack() for the view."));
}

void warn_of_untracked_successors()
{
    for (int i = 0; i < names_to_check.size(); i++) {
        const auto &[schema, name] = names_to_check.at(i);
        const Oid table = get_relname_relid(name, get_namespace_oid(schema, true));
        if (is_view(table))
            warn_of_view(table);
        if (!is_permanent_table(table) || is_tracked_or_adopted(table))
            continue;
        const Predecessor predecessor = predecessor_of(table);
        if (!predecessor.was_tracked)
            continue;
        const char *repair = predecessor.has_same_owner
                                 ? psprintf("Restore the rule with SELECT outbox.alter_rule(%s, '{}')",
                                            quote_literal_cstr(quote_qualified_identifier(schema, name)))
                                 : "Call outbox.track() or outbox.adopt()";
        ereport(WARNING, errmsg("the new table \"%s\" is not tracked", name),
                errdetail("It has taken the name of a tracked or adopted table."),
                errhint("%s, and recover missed changes with outbox.reconcile(). If it should make no events, call "
                        "outbox.untrack().",
                        repair));
    }
}

// A restore creates the triggers in a later transaction.
void check_name_at_commit(const TableName &name)
{
    const auto is_same = [&](const TableName &other) {
        return strcmp(other.schema, name.schema) == 0 && strcmp(other.name, name.name) == 0;
    };
    if (pg::is_restoring() || names_to_check.find(is_same) != nullptr)
        return;
    names_to_check.add({MemoryContextStrdup(TopTransactionContext, name.schema),
                        MemoryContextStrdup(TopTransactionContext, name.name)});
    pg::before_commit(warn_of_untracked_successors);
}

// Requires a predecessor with a rule.
char *rule_for_successor(Oid table, const Predecessor &predecessor)
{
    char *rule = predecessor.rule;
    if (predecessor.comment != nullptr)
        with_vacated_names([&] {
            std::vector<std::string> columns;
            std::vector<const char *> ways;
            for (const auto &row : pg::select<std::string>(
                     "SELECT attname FROM pg_attribute WHERE attrelid = $1 ORDER BY attnum", {table})) {
                const char *column = std::get<0>(row).c_str();
                for (const char *way : hiding_ways)
                    if (pg::call([&] { return has_note(predecessor.comment, hidden_note(column, nullptr, way)); })) {
                        columns.emplace_back(column);
                        ways.push_back(way);
                    }
            }
            const std::string merged =
                pg::select_value(hide_returned_columns, {static_cast<const char *>(rule), columns, ways});
            rule = pg::call([&] { return pstrdup(merged.c_str()); });
        });
    return rule;
}

// The table has come with a rule of its own, for example from an older dump.
void compare_with_predecessor(Oid oid, const Predecessor &predecessor)
{
    Relation table = relation_open(oid, AccessShareLock);
    if (find_trigger(table, row_trigger_name) != nullptr)
        (void)pg::attempt([&] {
            char *former = rule_for_successor(oid, predecessor);
            const Rule rule = parse_trigger_rule(*find_trigger(table, row_trigger_name));
            warn_of_exposed_columns(table, parse_trigger_rule({.tgnargs = 1, .tgargs = &former}), rule);
        });
    relation_close(table, AccessShareLock);
}

// The comment has the names of the columns that stay hidden if they return.
void inherit_comment(Oid table, const char *comment)
{
    const Oid trigger = get_trigger_oid(table, row_trigger_name, true);
    if (comment == nullptr || !OidIsValid(trigger) || GetComment(trigger, TriggerRelationId, 0) != nullptr)
        return;
    CreateComments(trigger, TriggerRelationId, 0, comment);
    CommandCounterIncrement();
}

} // namespace

void record_vacated_name(const VacatedName &vacated)
{
    pg::require_current_catalog();
    with_vacated_names([&] {
        const char *comment = vacated.comment != nullptr ? vacated.comment : "";
        if (vacated.rule != nullptr)
            (void)pg::change(refresh_vacated, {vacated.source, vacated.owner, vacated.rule, comment});
        (void)pg::change(insert_vacated, {vacated.schema, vacated.name, vacated.is_list, vacated.source, vacated.owner,
                                          vacated.rule != nullptr ? vacated.rule : "", comment});
    });
}

void record_name_if_trigger_is_lost(Oid table, const char *schema, const char *name)
{
    if (creating_extension || !is_permanent_table(table) || !is_available("lost_trigger"))
        return;
    const Oid owner = pg::table_owner(table);
    with_vacated_names([&] {
        if (!pg::select<>("SELECT FROM outbox.lost_trigger WHERE target = $1", {table}).empty())
            (void)pg::change(follow_rename_without_trigger, {schema, name, table, owner});
    });
}

// The guards of lists have their own warnings.
void check_successor(Oid table)
{
    if (creating_extension || !(is_permanent_table(table) || is_view(table)) || !is_available("vacated_name"))
        return;
    const Predecessor predecessor = predecessor_of(table);
    if (predecessor.was_list && has_trigger_of(table, "capture_list"))
        forget_name(table, true);
    if (!predecessor.was_tracked)
        return;
    if (!is_tracked_or_adopted(table))
        return check_name_at_commit(current_name(table));
    // outbox.track() has compared the rules itself, if it could inherit the former one.
    if (predecessor.rule != nullptr && !(in_own_command && predecessor.has_same_owner))
        compare_with_predecessor(table, predecessor);
    inherit_comment(table, predecessor.comment);
    forget_name(table, false);
}

char *rule_of_predecessor(Oid table)
{
    const Predecessor predecessor = predecessor_of(table);
    return predecessor.has_same_owner ? rule_for_successor(table, predecessor) : nullptr;
}

std::optional<Oid> table_of_predecessor(Oid table)
{
    const Predecessor predecessor = predecessor_of(table);
    return predecessor.has_same_owner ? std::optional(predecessor.table) : std::nullopt;
}

bool forget_predecessor(Oid table)
{
    const Predecessor predecessor = predecessor_of(table);
    if (predecessor.was_list)
        forget_name(table, true);
    if (predecessor.was_tracked)
        forget_name(table, false);
    return predecessor.was_list || predecessor.was_tracked;
}

bool dismiss_view(Oid relation, bool if_exists)
{
    if (!is_view(relation))
        return false;
    if (!pg::compat::owns_table(relation, GetUserId()))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_VIEW, get_rel_name(relation));
    return forget_predecessor(relation) || if_exists;
}

void update_vacated_names(bool may_wait)
{
    if (creating_extension)
        return;
    if (may_wait || is_available("lost_trigger"))
        with_vacated_names([] {
            for (const auto &[table, schema, name] :
                 pg::select<Oid, std::string, std::string>(select_drops_without_trigger, {}))
                (void)pg::change(follow_drop_without_trigger, {schema, name, table});
        });
    if (may_wait || is_available("vacated_name"))
        with_vacated_names([] { (void)pg::change(forget_dropped_sources, {}); });
    if (may_wait)
        with_vacated_names([] { (void)pg::change(orphan_contracts, {}); });
}

} // namespace outbox::capture
