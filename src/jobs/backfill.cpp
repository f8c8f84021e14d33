#include "capture/backfill/snapshot.hpp"
#include "relay/handler/sandbox.hpp"
#include "jobs/job.hpp"
#include "pg/nested_settings.hpp"

namespace outbox::jobs {

namespace {

capture::Snapshots emit_as_owner(capture::Backfill &backfill, int size)
try {
    return pg::call([&] {
        const pg::Caller worker = relay::enter_sandbox(backfill.owner, 0);
        // In a conflict with a migration, the backfill yields before the migration checks for deadlocks.
        (void)NewGUCNestLevel(); // the role's own settings are on the sandbox's level, which ends this one too
        pg::set_nested({{"lock_timeout", "100ms"}, {"deadlock_timeout", "10ms"}});
        const capture::Snapshots snapshots = capture::emit_snapshots(&backfill, size);
        relay::leave_sandbox(worker);
        return snapshots;
    });
} catch (const pg::Error &error) {
    if (backfill.reached_user_code)
        throw UserCodeError(error);
    throw;
}

} // namespace

Progress backfill_chunk(Job &job, int size)
{
    const auto text = [](const pg::Value &value) { return value ? value->c_str() : nullptr; };
    const auto value = [](const char *string) { return string != nullptr ? pg::Value(string) : std::nullopt; };
    const Datum headers =
        pg::jsonb_result("{\"outbox-backfill\":" + std::to_string(job.id) + "," + job.receiver.address() + "}");
    capture::Backfill backfill{job.table,
                               job.owner,
                               job.filter.c_str(),
                               DatumGetJsonbP(headers),
                               {text(job.key), text(job.after), text(job.last)},
                               [&](const log::EventView &event) { return job.receiver.wants(event); }};
    const capture::Snapshots result = emit_as_owner(backfill, size);
    job.key = value(backfill.position.key);
    job.after = value(backfill.position.after);
    job.last = value(backfill.position.last);
    return {result.scanned, result.emitted, result.last_event, result.finished};
}

} // namespace outbox::jobs
