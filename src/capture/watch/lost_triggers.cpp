#include "capture/watch/lost_triggers.hpp"

#include "capture/rule/target.hpp"
#include "log/as_owner.hpp"
#include "pg/catalog_version.hpp"
#include "pg/typed_query.hpp"

namespace outbox::capture {

namespace {

constexpr const char *insert_loss = R"sql(
    INSERT INTO outbox.lost_trigger (target, trigger_name, rule) VALUES ($1, $2, nullif($3, ''))
        ON CONFLICT (target, trigger_name) DO UPDATE SET rule = excluded.rule, lost_at = excluded.lost_at)sql";

constexpr const char *delete_settled = R"sql(
    DELETE FROM outbox.lost_trigger AS lost
     WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = lost.target)
        OR EXISTS (SELECT FROM pg_trigger
                    WHERE (tgrelid, tgname) = (lost.target, lost.trigger_name)
                      AND tgfoid IN ('outbox.capture'::regproc, 'outbox.adopted_row'::regproc)))sql";

// The body is in the C++ regime.
template <typename F>
void with_losses(F &&body)
{
    pg::entry([&] {
        if (pg::has_catalog(pg::Catalog::v1_4))
            log::as_owner(body);
    });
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
    return rule;
}

} // namespace

void record_lost_trigger(Oid table, const char *name, const char *rule)
{
    with_losses([&] { (void)pg::change(insert_loss, {table, name, rule != nullptr ? rule : ""}); });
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
    with_losses([] { (void)pg::change(delete_settled, {}); });
}

const Trigger *find_rule_trigger(Relation table)
{
    if (const Trigger *trigger = find_capture_trigger(table, row_trigger_name))
        return trigger;
    if (char *rule = lost_rule(RelationGetRelid(table)))
        return new (palloc(sizeof(Trigger))) Trigger{.tgnargs = 1, .tgargs = new (palloc(sizeof(char *))) char *(rule)};
    // A loss before version 1.4 was not recorded, but the trigger for TRUNCATE has the same rule.
    return find_capture_trigger(table, truncate_trigger_name);
}

} // namespace outbox::capture
