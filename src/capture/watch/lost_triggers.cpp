#include "capture/watch/lost_triggers.hpp"

#include "capture/rule/target.hpp"
#include "capture/catalog/own_tables.hpp"
#include "capture/watch/vacated_names.hpp"
#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
}

namespace outbox::capture {

namespace {

constexpr const char *insert_loss = R"sql(
    INSERT INTO outbox.lost_trigger (target, trigger_name, rule, comment) VALUES ($1, $2, nullif($3, ''), nullif($4, ''))
        ON CONFLICT (target, trigger_name)
        DO UPDATE SET rule = excluded.rule, comment = excluded.comment, lost_at = excluded.lost_at)sql";

// Returns the triggers that are back, but have lost their comment. pg_table_is_visible() is null for a table that does
// not exist. Unlike a query of pg_class, it also knows tables that are younger than the transaction's snapshot.
constexpr const char *delete_settled = R"sql(
    WITH restored AS (
        DELETE FROM outbox.lost_trigger AS lost
         USING outbox.lost_trigger AS known, LATERAL (
                   SELECT oid FROM pg_trigger
                    WHERE (tgrelid, tgname) = (known.target, known.trigger_name)
                      AND tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc)
                    LIMIT 1) AS t -- a plain join could read all triggers
         WHERE (lost.target, lost.trigger_name) = (known.target, known.trigger_name)
        RETURNING t.oid, lost.comment
    ), dropped AS (
        DELETE FROM outbox.lost_trigger WHERE pg_table_is_visible(target) IS NULL
    )
    SELECT oid::bigint, comment FROM restored WHERE comment IS NOT NULL AND obj_description(oid, 'pg_trigger') IS NULL)sql";

constexpr const char *select_changed_columns = R"sql(
    SELECT attname FROM outbox.lost_trigger AS lost JOIN pg_attribute AS a ON attrelid = lost.target
     WHERE lost.target = $1 AND trigger_name = $2 AND attnum > 0 AND NOT attisdropped
       AND age(a.xmin) <= age(lost.xmin)
     ORDER BY attnum)sql";

// The body is in the C++ regime.
template <typename F>
void with_losses(F &&body)
{
    if (!pg::is_update_pending())
        pg::entry([&] { log::as_owner(body); });
}

const Trigger *find_capture_trigger(Relation table, const char *name)
{
    const Trigger *trigger = find_trigger(table, name);
    return trigger != nullptr && trigger->tgfoid == pg::function_oid("capture") ? trigger : nullptr;
}

// Null: none is recorded.
char *lost_rule(Oid table)
{
    char *rule = nullptr;
    with_losses([&] {
        for (const auto &row : pg::select<std::string>(
                 "SELECT rule FROM outbox.lost_trigger WHERE target = $1 AND trigger_name = $2 AND rule IS NOT NULL",
                 {table, row_trigger_name}))
            rule = pg::call([&] { return pstrdup(std::get<0>(row).c_str()); });
    });
    return rule != nullptr ? rule : rule_of_predecessor(table);
}

} // namespace

void record_lost_trigger(Oid table, const char *name, const char *rule, const char *comment)
{
    pg::require_current_catalog();
    with_losses([&] {
        (void)pg::change(insert_loss, {table, name, rule != nullptr ? rule : "", comment != nullptr ? comment : ""});
    });
}

bool forget_lost_triggers(Oid table)
{
    bool has_lost = false;
    with_losses([&] {
        has_lost = !pg::select<>("SELECT FROM outbox.lost_trigger WHERE target = $1", {table}).empty();
        if (has_lost)
            (void)pg::change("DELETE FROM outbox.lost_trigger WHERE target = $1", {table});
    });
    return has_lost;
}

void forget_settled_losses()
{
    if (!is_available("lost_trigger")) // outbox.health() ignores the rows that this leaves
        return;
    with_losses([] {
        for (const auto &row : pg::select<std::int64_t, std::string>(delete_settled, {}))
            pg::call([&] {
                CreateComments(static_cast<Oid>(std::get<0>(row)), TriggerRelationId, 0, std::get<1>(row).c_str());
                CommandCounterIncrement();
            });
    });
}

List *columns_changed_since_loss(Oid table)
{
    List *names = NIL;
    with_losses([&] {
        for (const auto &row : pg::select<std::string>(select_changed_columns, {table, row_trigger_name}))
            names = pg::call([&] { return lappend(names, pstrdup(std::get<0>(row).c_str())); });
    });
    return names;
}

const Trigger *find_rule_trigger(Relation table)
{
    if (const Trigger *trigger = find_capture_trigger(table, row_trigger_name))
        return trigger;
    if (char *rule = lost_rule(RelationGetRelid(table)))
        return new (palloc(sizeof(Trigger))) Trigger{.tgnargs = 1, .tgargs = new (palloc(sizeof(char *))) char *(rule)};
    // An old loss may have no record, but the trigger for TRUNCATE has the same rule.
    return find_capture_trigger(table, truncate_trigger_name);
}

} // namespace outbox::capture
