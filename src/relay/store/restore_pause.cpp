#include "relay/store/restore_pause.hpp"

#include "log/as_owner.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/relay_table.hpp"

namespace outbox::relay {

bool is_paused_by_restore(std::int64_t id)
{
    static pg::Query<> select("SELECT FROM outbox.paused_by_restore WHERE id = $1");
    bool is_paused = false;
    log::as_owner([&] { is_paused = !select({id}).empty(); });
    return is_paused;
}

void end_restore_pause(std::int64_t id)
{
    log::as_owner([&] { pg::query("SELECT outbox.end_restore_pause($1::bigint)", {std::to_string(id)}); });
}

// Without its row, `default` would not show that it is paused, and could not be resumed with the others.
void store_restore_pause()
{
    pg::query("SELECT outbox.store_restore_pause()");
    if (awaits_default_relay() && is_paused_by_restore(default_relay_id))
        ensure_default_relay();
}

} // namespace outbox::relay
