#include "relay/store/migration_guard.hpp"

#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/commit_actions.hpp"

namespace outbox::relay {

namespace {

// The hooks also run in databases without the extension, where any role may own a schema "outbox".
bool has_guard()
{
    return pg::call([] { return OidIsValid(pg::extension_oid()); });
}

// outbox.apply_config() recognizes this pause by `guarded_at`.
void pause_fresh_default()
{
    if (pg::change("UPDATE outbox.installation SET restored = false WHERE restored", {}) == 0)
        return;
    ensure_default_relay();
    pg::query(R"sql(
        UPDATE outbox.relay AS r
           SET paused_at = moment, guarded_at = moment, paused_by = 'the migration guard',
               pause_reason = 'the dump had no relays, webhooks or inboxes: use outbox.apply_config() or outbox.resume_destination()'
          FROM clock_timestamp() AS moment
         WHERE name = 'default' AND options = '{}' AND paused_at IS NULL AND resumed_at IS NULL AND NOT outbox.is_dormant(relay_id)
           AND log_id = (SELECT log_id FROM outbox.installation)
           AND NOT EXISTS (SELECT FROM outbox.progress WHERE relay_id = r.relay_id))sql");
    pg::call([] { announce_relay_change_at_commit(); });
}

void pause_if_subscribed()
{
    if (!pg::select<>("SELECT FROM pg_subscription WHERE subdbid = $1", {MyDatabaseId}).empty())
        pause_fresh_default();
}

} // namespace

void note_restore()
{
    if (!has_guard())
        return;
    log::as_owner([&] {
        pg::query("UPDATE outbox.installation SET restored = true");
        pause_if_subscribed();
    });
}

void note_subscription()
{
    if (has_guard())
        log::as_owner(pause_fresh_default);
}

void note_update()
{
    log::as_owner(pause_if_subscribed);
}

} // namespace outbox::relay
