#include "retention/housekeeping.hpp"

#include "log/ring.hpp"
#include "pg/query.hpp"
#include "pg/settings.hpp"
#include "retention/archive.hpp"
#include "retention/archiver.hpp"
#include "retention/dead_events.hpp"
#include "retention/history.hpp"
#include "retention/webhook_overflow.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/notes.hpp"
#include "worker/server_log.hpp"
#include "relay/store/unsettled.hpp"
#include "worker/worker.hpp"

#include <algorithm>
#include <exception>

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

constexpr std::chrono::milliseconds longest_interval = 10s;
constexpr auto lock_retry = 10s; // whoever waits for the lock makes others wait
constexpr auto warning_interval = 1h;
constexpr int page = 10'000; // rows

// Without this note, outbox.emitted may hold IDs of truncated events. So a new keeper also finishes what a restart of
// the server has interrupted.
constexpr const char *emitted_is_clean = "outbox.emitted is clean";

// A sweep reads an index entry for each stored delivery.
constexpr const char *overflow_is_tended = "outbox.webhook_overflow is tended";
constexpr int looks_per_sweep = 6;

// Often enough for a slice's share of the retention, however short that is.
std::chrono::milliseconds interval()
{
    constexpr int looks = 50;
    const std::chrono::milliseconds retention = std::chrono::seconds(pg::settings::retention);
    return std::clamp<std::chrono::milliseconds>(retention / looks, 100ms, longest_interval);
}

// A transaction that may use the disk's reserve.
template <typename F>
void for_truncation(const char *activity, const F &work)
{
    worker::with_disk_reserve(worker::DiskNeed::truncation, [&] { in_transaction(activity, work); });
}

// What a relay has not settled of a slice that is truncated all the same, as its owner wants it (max_retained).
struct Loss {
    std::string relay_id;
    std::string relay;
    std::string events;
};

std::vector<Loss> losses_in(int slice)
{
    std::vector<Loss> losses;
    for (const pg::Row &row :
         pg::query("SELECT u.relay_id, u.relay, count(e.id)"
                   "  FROM outbox.unsettled_in($1::smallint) AS u JOIN outbox.relay AS r USING (relay_id)"
                   "  LEFT JOIN outbox.event AS e ON e.slice = $1::smallint"
                   "   AND " OUTBOX_UNSETTLED("r.relay_id") " GROUP BY u.relay_id, u.relay HAVING count(e.id) > 0",
                   {std::to_string(slice)}))
        losses.push_back({.relay_id = row[0].value(), .relay = row[1].value(), .events = row[2].value()});
    return losses;
}

void tell_of(const Loss &loss)
{
    const LogScope scope({.relay = loss.relay});
    pg::call([&] {
        ereport(WARNING,
                errmsg("outbox_relay: relay \"%s\" lost %s unsettled events", loss.relay.c_str(), loss.events.c_str()),
                errdetail("The oldest events were discarded because the log exceeded max_retained."),
                errhint("Raise or disable max_retained to prevent further loss."));
    });
}

// A record outlives its events until the log has no event from before it was made. A dropped event can thus be traced
// for about another retention.
void forget_undelivered()
{
    in_transaction("forgetting undelivered events", [] {
        pg::query(R"sql(
            DELETE FROM outbox.undelivered USING (SELECT min(id) FROM outbox.event) AS log (oldest)
             WHERE highest_id < oldest AND since < to_timestamp(oldest / 1000000.0))sql");
    });
}

// A name that a table has stays, because it is a problem until someone decides about that table.
void forget_vacated_names()
{
    in_transaction("forgetting former names of tables", [] {
        // The drop of an untracked table leaves its OID behind if it finds outbox.vacated_name locked.
        pg::query("UPDATE outbox.vacated_name SET source = NULL WHERE source IS NOT NULL AND "
                  "pg_table_is_visible(source) IS NULL");
        pg::query(R"sql(
            DELETE FROM outbox.vacated_name
             WHERE vacated_at < now() - interval '30 days' AND to_regclass(format('%I.%I', schema_name, table_name)) IS NULL)sql");
    });
}

// outbox_relay.dead_retention does not apply to webhooks, which have an option of their own.
// The keeper has other work, so it takes a limited number of webhooks, and none that a user is changing.
void discard_dead_deliveries()
{
    in_transaction("discarding dead webhook deliveries", [] {
        pg::query(R"sql(
            SELECT outbox.discard_dead('webhook', name, reason => 'older than its dead_retention', older_than => retention)
              FROM (SELECT name, retention
                      FROM outbox.webhook AS w, make_interval(secs => (options ->> 'dead_retention')::integer) AS retention
                     WHERE options ? 'dead_retention'
                       AND (SELECT min(died_at) FROM outbox.webhook_delivery WHERE webhook_id = w.webhook_id AND dead) < now() - retention
                     LIMIT 1000 FOR UPDATE OF w SKIP LOCKED) AS due)sql");
    });
}

} // namespace

std::chrono::milliseconds Housekeeping::rest() const
{
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(kept_at_ + interval() - Clock::now());
    return std::max<std::chrono::milliseconds>(left, 0ms);
}

std::chrono::milliseconds Housekeeping::rest_between_turns() const
{
    constexpr int looks_skipped = 30;
    const bool has_unfinished_work = has_locked_slice_ || !worker::notes::find(emitted_is_clean);
    return has_unfinished_work ? rest() : looks_skipped * interval();
}

void Housekeeping::keep()
{
    if (rest() > 0ms)
        return;
    kept_at_ = Clock::now();
    // A lock that is in the way of one step must not starve the later ones. The keeper still learns of it.
    std::exception_ptr obstacle;
    const auto step = [&](const auto &work) {
        try {
            work();
        } catch (const pg::Error &error) {
            if (error.sqlstate() != ERRCODE_LOCK_NOT_AVAILABLE || stop_requested())
                throw;
            obstacle = std::current_exception();
        }
    };
    step([&] { release(obstacle); });
    truncate(); // it passes over locked slices itself
    step([&] { worker::with_disk_reserve(worker::DiskNeed::truncation, [&] { turn(); }); });
    worker::refill_disk_reserve();
    step([&] { archive(); });
    step([&] { forget_emitted(); });
    step(&discard_dead);
    step(&discard_dead_deliveries);
    step(&forget_vacated_names);
    if (worker::notes::add(overflow_is_tended, looks_per_sweep * interval(), interval().count())) {
        step(&retention::tend_overflow);
        step([] { retention::shrink_webhook_tables(10 * looks_per_sweep * interval()); });
    }
    retention::record_history_if_due();
    if (obstacle)
        std::rethrow_exception(obstacle);
}

void Housekeeping::turn()
{
    log::Turn turn{};
    in_transaction("turning the ring of slices", [&] {
        log::repair_ring();
        turn = log::turn_ring();
    });
    if (turn != log::Turn::no_slice_free || !worker::notes::add("warned of no free slice", warning_interval))
        return;
    pg::call([] {
        ereport(WARNING, errmsg("outbox_relay: event log has no free slice"),
                errdetail("The current slice will grow until another is truncated. No events are lost."),
                errhint("Check the kept_by column of outbox.slices."));
    });
}

// A slice that cannot be released must not keep the others, and each truncation makes room for the next copy.
void Housekeeping::release(std::exception_ptr &obstacle)
{
    has_locked_slice_ = false;
    std::vector<int> slices;
    for_truncation("looking for slices to release", [&] { slices = log::slices_to_release(); });
    for (const int slice : slices) {
        bool is_released = false;
        try {
            is_released = release(slice);
        } catch (const pg::Error &) {
            if (stop_requested())
                throw;
            obstacle = std::current_exception();
        }
        has_locked_slice_ |= !is_released;
        if (is_released && slice != slices.back())
            truncate();
    }
}

// Whatever else a dump needs of the slice must be copied out of it before the time is stored.
bool Housekeeping::release(int slice)
{
    bool is_released = false;
    for_truncation("releasing a slice", [&] { is_released = log::release_slice(slice); });
    if (!is_released || !retention::copy_to_overflow(slice))
        return false;
    for_truncation("storing the time of a release", [&] { log::store_release_time(slice); });
    return true;
}

void Housekeeping::truncate()
{
    std::vector<int> slices;
    in_transaction("looking for slices to truncate", [&] { slices = log::truncatable_slices(); });
    for (const int slice : slices) {
        const std::string is_locked = "locked slice " + std::to_string(slice);
        if (worker::notes::find(is_locked)) {
            has_locked_slice_ = true;
            continue;
        }
        try {
            worker::with_disk_reserve(worker::DiskNeed::truncation, [&] { truncate(slice); });
        } catch (const pg::Error &error) {
            if (!passes_by_itself(error))
                throw;
            // On a full disk, writers gain more from the space than they lose by the wait. An operator's queries of
            // outbox.health() could otherwise be in the way of one attempt after another.
            if (worker::has_disk_room())
                worker::notes::add(is_locked, lock_retry);
            has_locked_slice_ = true;
        }
    }
}

void Housekeeping::truncate(int slice)
{
    std::optional<log::SliceLook> look;
    std::vector<Loss> losses;
    in_transaction("looking for events to be lost", [&] {
        look = log::look_at_slice(slice); // one that was truncated before it may have been enough
        if (look && look->unsettled != "{}")
            losses = losses_in(slice); // before it is locked, for to count takes a while
    });
    if (!look)
        return;
    bool truncated = false;
    in_transaction("truncating a slice", [&] {
        truncated = log::claim_slice(slice, *look);
        if (!truncated)
            return;
        for (const Loss &loss : losses)
            pg::query("UPDATE outbox.relay SET discarded = discarded + $2::bigint, lost_at = clock_timestamp()"
                      " WHERE relay_id = $1::integer",
                      {loss.relay_id, loss.events});
        log::truncate_slice(slice);
    });
    if (!truncated)
        return;
    worker::notes::remove(emitted_is_clean);
    forget_undelivered();
    for (const Loss &loss : losses)
        tell_of(loss);
}

void Housekeeping::archive()
{
    std::string setting;
    std::optional<ArchiveTask> due;
    const bool running = archiver_runs();
    in_transaction("looking for slices to archive", [&] {
        setting = archive_setting();
        if (!running)
            due = next_archive_task();
    });
    if (running)
        end_archiver_unless(setting); // it may be waiting for the one that was set before
    if (due)
        start_archiver(setting);
}

// The ids that callers of outbox.emit() chose are known as long as their events, in the log, parked or kept for a
// webhook.
void Housekeeping::forget_emitted()
{
    const auto until = Clock::now() + 1s; // the keeper has other work
    while (!worker::notes::find(emitted_is_clean) && Clock::now() < until) {
        int deleted = 0;
        in_transaction("forgetting event ids", [&] {
            const auto rows =
                pg::query("WITH gone AS (DELETE FROM outbox.emitted WHERE ctid = ANY (ARRAY("
                          "  SELECT ctid FROM outbox.emitted"
                          "   WHERE id < coalesce((SELECT min(id) FROM outbox.event), 9223372036854775807)"
                          // Those of a restored dump have no events here, and stay until the first truncation.
                          "     AND id <= (SELECT max(highest_id) FROM outbox.slice)"
                          "     AND NOT EXISTS (SELECT FROM outbox.parked AS p WHERE p.id = emitted.id)"
                          "     AND NOT EXISTS (SELECT FROM outbox.overflow_chunk_of(emitted.id)) LIMIT " +
                          std::to_string(page) + ")) RETURNING 1) SELECT count(*) FROM gone");
            deleted = std::stoi(rows.front().front().value());
        });
        if (deleted < page)
            worker::notes::add(emitted_is_clean);
    }
}

void Housekeeping::discard_dead()
{
    if (const int seconds = pg::settings::dead_retention; seconds > 0)
        in_transaction("discarding dead events", [&] { retention::expire_dead_events(seconds); });
}

} // namespace outbox::relay
