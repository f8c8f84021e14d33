#include "capture/event/emitted_ids.hpp"

#include "log/log_owner.hpp"
#include "log/write/unique_insert.hpp"
#include "pg/query.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "executor/spi.h"
}

namespace outbox::capture {

namespace {

// Returns true if a row was written. ON CONFLICT always uses the index and takes no predicate lock.
bool upsert(SPIPlanPtr *plan, const char *action, const pg_uuid_t *event_id, log::EventId id)
{
    const log::CallerIdentity caller = log::become_log_owner();
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    if (*plan == nullptr) {
        Oid types[] = {UUIDOID, INT8OID};
        *plan = pg::kept_plan(
            psprintf("INSERT INTO outbox.emitted (event_id, id) VALUES ($1, $2) ON CONFLICT %s", action), 2, types);
    }
    Datum values[] = {UUIDPGetDatum(event_id), Int64GetDatum(id.value)};
    if (SPI_execute_plan(*plan, values, nullptr, false, 0) != SPI_OK_INSERT)
        elog(ERROR, "could not insert into outbox.emitted");
    const bool written = SPI_processed == 1;
    SPI_finish();
    pg::leave_own_statement(nest_level);
    log::become_caller(caller);
    return written;
}

} // namespace

bool claim_event_id(const pg_uuid_t *event_id, log::EventId id)
{
    static SPIPlanPtr plan;
    // The direct insert leaves a dead row for a duplicate, so it pauses after one. The statement checks first, but an
    // apply worker would plan it again for each row, because upsert() changes session_replication_role.
    constexpr int pause_after_duplicate = 20; // new IDs
    static int pause = 0;
    const std::array values{UUIDPGetDatum(event_id), Int64GetDatum(id.value)};
    if (pause == 0 && log::try_unique_insert("emitted", values))
        return true;
    const bool is_new = upsert(&plan, "DO NOTHING", event_id, id);
    pause = is_new ? std::max(pause - 1, 0) : pause_after_duplicate;
    return is_new;
}

void move_event_id(const pg_uuid_t *event_id, log::EventId id)
{
    static SPIPlanPtr plan;
    (void)upsert(&plan, "(event_id) DO UPDATE SET id = $2", event_id, id);
}

void move_event_ids(Datum event_ids, Datum ids)
{
    static SPIPlanPtr plan;
    const std::array<Oid, 2> types{UUIDARRAYOID, INT8ARRAYOID};
    std::array values{event_ids, ids};
    SPI_connect();
    if (plan == nullptr)
        plan = pg::kept_plan("INSERT INTO outbox.emitted (event_id, id)"
                             " SELECT event_id, max(id) FROM unnest($1, $2) AS e (event_id, id) GROUP BY event_id"
                             " ON CONFLICT (event_id) DO UPDATE SET id = excluded.id",
                             types.size(), types.data(), CURSOR_OPT_GENERIC_PLAN);
    (void)SPI_execute_plan(plan, values.data(), nullptr, false, 0);
    SPI_finish();
}

} // namespace outbox::capture
