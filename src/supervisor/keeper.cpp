// The keeper: one per database that has the extension. It keeps the lanes of the database's relays running, and
// ends when the extension is gone or needs an update (launcher.cpp lists every case in which it starts or ends).
//
// It also keeps the log small (housekeeping.hpp).
//
// A lane is started once there is something to relay: a database whose log is empty costs one worker, not two. One
// whose relay is paused ends by itself, and is started again when the relay is resumed.
#include "consumer/upkeep.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/pending_update.hpp"
#include "pg/query.hpp"
#include "pg/settings.hpp"
#include "retention/housekeeping.hpp"
#include "relay/store/installation.hpp"
#include "relay/lane/lane_keeping.hpp"
#include "relay/lane/shared_target.hpp"
#include "relay/store/lanes_change.hpp"
#include "relay/store/worker_demand.hpp"
#include "scheduler/release.hpp"
#include "worker/commit_wakeup.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/notes.hpp"
#include "worker/turns.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/restore_pause.hpp"
#include "worker/restore_mark.hpp"
#include "worker/server_log.hpp"
#include "worker/worker.hpp"
#include "supervisor/stored_names.hpp"

#include <algorithm>

extern "C" {
#include "commands/dbcommands.h"
#include "storage/ipc.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

PGDLLEXPORT void outbox_keeper_main(Datum argument);
}

namespace outbox::relay {

namespace {

constexpr long look_interval = 10'000; // milliseconds; also woken by commits, relay changes and ending lanes
constexpr long retry_interval = 1'000;

// A lane that stands still is noticed in time.
long watch_interval()
{
    const long timeout = pg::settings::claim_timeout;
    return timeout == 0 ? look_interval : std::clamp(timeout, retry_interval, look_interval);
}

End how_it_ends = End::failed;

void detach(int, Datum slot)
{
    detach_worker(WorkerKind::keeper, DatumGetInt32(slot), how_it_ends);
}

void warn_of_full_disk()
{
    if (worker::notes::add("warned of a full disk", std::chrono::minutes(1)))
        pg::warn("outbox_relay: cannot clean up the log because the disk is full", "Free a few megabytes on the disk.");
}

// Server regime.
bool warn_if_update_is_pending()
{
    if (!pg::is_update_pending())
        return false;
    ereport(WARNING, errmsg("outbox_relay: database \"%s\": %s", get_database_name(MyDatabaseId),
                            pg::describe_pending_update()));
    return true;
}

// The topics of the keeper's notes on what it has logged about a relay.
std::string logged(const char *what, const Relay &relay)
{
    return std::string("logged ") + what + " of relay " + std::to_string(relay.relay_id);
}

// It reads one row per relay, however many records there are.
constexpr const char *delete_orphaned_progress = R"sql(
    WITH RECURSIVE recorded (relay_id) AS (
        SELECT min(relay_id) FROM outbox.progress
        UNION ALL
        SELECT (SELECT min(p.relay_id) FROM outbox.progress AS p WHERE p.relay_id > r.relay_id)
          FROM recorded AS r WHERE r.relay_id IS NOT NULL)
    DELETE FROM outbox.progress
     WHERE relay_id = ANY (ARRAY(SELECT relay_id FROM recorded EXCEPT SELECT relay_id FROM outbox.relay)))sql";

// Returns whether the database has a scheduler. While it has, its events cost the keeper no query.
bool keep_scheduler()
{
    {
        const RegistryLock lock;
        if (const int slot = find_slot({WorkerKind::scheduler, MyDatabaseId});
            slot >= 0 && worker_slot(WorkerKind::scheduler, slot).enabled)
            return true;
    }
    if (!scheduler::has_scheduled_events())
        return false;
    const RegistryLock lock;
    return ensure_worker(WorkerKind::scheduler) != nullptr;
}

class Keeper {
  public:
    // Returns how it ended.
    End run();

  private:
    template <typename F>
    static bool attempt(F &&body);
    void learn();
    bool log_is_used() const;
    bool tend(const Relay &relay) const;
    static bool change_lanes(const Relay &relay);
    void tidy();
    static void note_pause(const Relay &relay);
    static void warn_of_foreign_relay(const Relay &relay);
    static void warn_of_lock(const Relay &relay);

    bool awaits_update_ = false;
    bool gone_ = false;     // the extension, or the one it began with
    bool replaced_ = false; // by another one, which wants another keeper
    std::vector<Relay> relays_;
    bool log_is_used_ = false;
    bool anything_to_relay_ = false;
    bool knows_exchange_ = true;
    bool has_jobs_ = false;
    bool is_replica_ = false;
    std::optional<std::uint32_t> roles_published_at_; // relay_changes() at that time
    Housekeeping housekeeping_;
};

// Returns false if somebody is in the way: it is tried again soon.
template <typename F>
bool Keeper::attempt(F &&body)
{
    bool disk_full = false;
    try {
        body();
        return true;
    } catch (const pg::Error &error) {
        disk_full = worker::is_disk_full(error);
        if (!passes_by_itself(error) && !disk_full)
            throw;
    }
    if (disk_full)
        warn_of_full_disk();
    return false;
}

// Is the extension still there, which relays are there, is there anything to relay?
void Keeper::learn()
{
    own_slot().requested = false;
    worker::ignore_commits();
    const std::uint32_t changes = relay_changes();
    in_transaction("looking at the relays", [&] {
        awaits_update_ = pg::call([] { return warn_if_update_is_pending(); });
        if (awaits_update_) {
            worker::remember_data_directory();
            return reserve_default_exchange();
        }
        const Oid extension = pg::call([] { return pg::extension_oid(); });
        const Oid known = std::exchange(own_slot().extension, extension);
        gone_ = !OidIsValid(extension) || (OidIsValid(known) && extension != known);
        replaced_ = gone_ && OidIsValid(extension);
        if (gone_)
            return;
        worker::remember_data_directory();
        own_the_log();
        store_restore_pause();
        if (pg::settings::amqp_url_was_given())
            mark_default_relay_used();
        log_is_used_ = log_is_used();
        // Parked events may have come with a dump. Their relay must have come, too: it may be in the middle of it.
        anything_to_relay_ = log_is_used_ || !pg::query("SELECT FROM outbox.parked JOIN outbox.relay USING (relay_id)"
                                                        " WHERE state = 'parked'"
                                                        " UNION ALL SELECT FROM outbox.relay WHERE " +
                                                        is_kind(RelayKind::webhooks) + " LIMIT 1")
                                                  .empty();
        knows_exchange_ = keep_default_exchange(anything_to_relay_);
        has_jobs_ = has_running_jobs();
        is_replica_ = !pg::query("SELECT FROM pg_subscription_rel LIMIT 1").empty();
        relays_ = load_supervised();
        if (roles_published_at_ != changes) {
            supervisor::publish_stored_roles();
            roles_published_at_ = changes;
        }
        const int workers = workers_needed(relays_) + (keep_scheduler() ? 1 : 0);
        const RegistryLock lock;
        own_slot().workers_needed = workers;
    });
}

bool Keeper::log_is_used() const
{
    if (log_is_used_ && !awaits_default_relay())
        return true;
    worker::await_commits();
    if (pg::query("SELECT FROM outbox.event LIMIT 1").empty())
        return false;
    worker::ignore_commits();
    ensure_default_relay();
    return true;
}

// A lane of a relay that was dropped may have recorded its progress once more.
void Keeper::tidy()
{
    release_places(relays_);
    std::string ids;
    for (const Relay &relay : relays_)
        ids.append(std::to_string(relay.relay_id)).append(" ");
    constexpr const char *tidied = "relays when their progress was tidied";
    const std::uint64_t relays = std::hash<std::string>()(ids);
    if (worker::notes::find(tidied) == relays || has_dropped_lane(relays_))
        return;
    in_transaction("removing progress of dropped relays", [] { pg::query(delete_orphaned_progress); });
    worker::notes::add(tidied, worker::notes::forever, relays);
}

void Keeper::warn_of_foreign_relay(const Relay &relay)
{
    if (!worker::notes::add(logged("the origin", relay)))
        return;
    constexpr std::array details{"The original database may already have published its events.",
                                 "It would take messages away from the original database.",
                                 "It would take rows away from the original database."};
    constexpr std::array purposes{"publish from", "consume in", "pull into"};
    const char *detail = details.at(static_cast<std::size_t>(relay.kind));
    const char *purpose = purposes.at(static_cast<std::size_t>(relay.kind));
    pg::call([&] {
        ereport(WARNING,
                errmsg("outbox_relay: %s \"%s\" is paused because it was restored from a dump or copied from "
                       "another database",
                       relay.noun(), relay.name.c_str()),
                errdetail("%s", detail),
                errhint("If this database replaces the original, use outbox.resume_destination() to %s it.", purpose));
    });
}

// Only a change of its lanes writes to a relay's row.
void Keeper::warn_of_lock(const Relay &relay)
{
    const bool changes = relay.lanes_change || relay.wanted_lanes != relay.lanes;
    if (!changes || !worker::notes::add(logged("a lock", relay)))
        return;
    pg::call([&] {
        ereport(WARNING,
                errmsg("outbox_relay: cannot change the number of lanes of relay \"%s\" yet", relay.name.c_str()),
                errdetail("An open transaction has changed the relay or its parked events. Publishing resumes when "
                          "that transaction finishes."),
                errhint("SELECT pid FROM pg_locks WHERE relation = 'outbox.relay'::regclass"));
    });
}

// Tells the log once that a relay is paused, and that it goes on.
void Keeper::note_pause(const Relay &relay)
{
    const std::string topic = logged("the pause", relay);
    if (!relay.pause) {
        if (worker::notes::remove(topic))
            pg::call([&] {
                ereport(LOG, errmsg("outbox_relay: %s \"%s\" was resumed", relay.noun(), relay.name.c_str()),
                        relay.resumed_by.empty() ? 0 : errdetail("Resumed by %s.", relay.resumed_by.c_str()));
            });
        return;
    }
    const Pause &pause = *relay.pause;
    if (worker::notes::add(topic, worker::notes::forever,
                           std::hash<std::string>()(pause.by + pause.since + pause.reason))) {
        pg::call([&] {
            ereport(LOG, errmsg("outbox_relay: %s \"%s\" is paused", relay.noun(), relay.name.c_str()),
                    errdetail("By %s, since %s%s%s.", pause.by.c_str(), pause.since.c_str(),
                              pause.reason.empty() ? "" : ": ", pause.reason.c_str()));
        });
    }
}

// Returns false if the relay must be looked at again soon.
bool Keeper::tend(const Relay &relay) const
{
    const LogScope scope({.relay = relay.name, .noun = relay.noun()});
    note_pause(relay);
    if (relay.pause)
        forget_crashes_of(relay);
    if (!relay.at_home && !relay.is_dormant)
        warn_of_foreign_relay(relay);
    if (relay.has_consumer)
        return !relay.is_active() || consumer::tend_relay(relay);
    if (!relay.is_active() || !(anything_to_relay_ || relay.kind != LaneKind::relay))
        return true; // its lanes, if it has any, see that for themselves, and end
    if (relay.lanes_change || relay.wanted_lanes != relay.lanes)
        return change_lanes(relay);
    bool settled = true;
    for (int lane = 0; lane < relay.lanes; ++lane)
        settled &= keep_lane(relay, lane);
    return settled;
}

// The next step of a change to another number of lanes (lanes_change.hpp). Its lanes end by themselves.
bool Keeper::change_lanes(const Relay &relay)
{
    if (relay.lanes_change && relay.wanted_lanes == relay.lanes) {
        in_transaction("keeping the number of lanes", [&] { cancel_lanes_change(relay); });
        return false;
    }
    if (!relay.lanes_change) {
        if (has_running_lane(relay.relay_id)) {
            watch_lanes(relay);
        } else {
            in_transaction("changing the number of lanes", [&] { begin_lanes_change(relay); });
            wake_keeper(MyDatabaseId);
        }
        return false;
    }
    std::vector<int> left;
    in_transaction("changing the number of lanes", [&] {
        for (int lane = 0; lane < relay.lanes; ++lane)
            if (!is_drained(relay, lane))
                left.push_back(lane);
            else
                release_place(relay.relay_id, lane); // there may be fewer places than lanes
    });
    bool settled = true;
    for (const int lane : left)
        settled &= keep_lane(relay, lane);
    if (!left.empty())
        return settled;
    if (has_running_lane(relay.relay_id)) {
        watch_lanes(relay);
        return false;
    }
    bool changed = false;
    in_transaction("changing the number of lanes", [&] { changed = finish_lanes_change(relay); });
    if (changed)
        log_lanes_change(relay);
    wake_keeper(MyDatabaseId);
    return false;
}

End Keeper::run()
{
    while (!stop_requested()) {
        bool settled = attempt([&] {
            attend_server();
            learn();
            if (!gone_ && !awaits_update_)
                tidy();
        });
        if (awaits_update_)
            return End::obsolete; // the update asks for a new keeper
        if (gone_) {
            {
                const RegistryLock lock;
                own_slot().uses_default_exchange = false;
            }
            release_places({});
            stop_workers();
            return replaced_ ? End::in_order : End::obsolete;
        }
        settled &= knows_exchange_;
        consumer::end_stuck_clients();
        for (const Relay &relay : relays_)
            if (attempt([&] { settled &= tend(relay); })) {
                worker::notes::remove(logged("a lock", relay));
            } else {
                settled = false;
                warn_of_lock(relay);
            }
        if (has_jobs_) {
            const RegistryLock lock;
            ensure_worker(WorkerKind::jobs);
        }
        if (is_replica_ && worker::notes::add("watched the sources", std::chrono::milliseconds(look_interval / 2)))
            attempt([] { in_transaction("watching the sources", [] { pg::query("SELECT outbox.watch_sources()"); }); });
        settled &= attempt([&] { housekeeping_.keep(); });
        set_resting_activity(anything_to_relay_ ? "looking after lanes and slices" : "waiting for the first event");
        // A keeper is always idle: what it waits for needs another process.
        constexpr std::chrono::milliseconds shortest_rest{2 * retry_interval};
        worker::report_next_work(
            Clock::now() + (settled ? std::max(housekeeping_.rest_between_turns(), shortest_rest) : shortest_rest));
        wait_for_latch(std::min<long>(settled ? watch_interval() : retry_interval, housekeeping_.rest().count()),
                       Wait::lanes);
        if (worker::yield_requested() && !stop_requested())
            return End::yielded;
    }
    stop_workers();
    return End::in_order;
}

} // namespace

} // namespace outbox::relay

void outbox_keeper_main(Datum argument)
{
    using namespace outbox;
    pg::entry([&] {
        relay::begin_worker();
        const auto key = relay::attach_worker(relay::WorkerKind::keeper, DatumGetInt32(argument));
        if (!key)
            return;
        before_shmem_exit(relay::detach, argument);
        relay::connect_to_database(key->database);
        relay::end_statements_on_stop();
        if (relay::lock_keeper_role())
            relay::how_it_ends = relay::Keeper().run();
    });
    proc_exit(0);
}
