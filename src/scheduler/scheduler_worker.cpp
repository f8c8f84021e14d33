// The scheduler moves a database's scheduled events to the log when they are due. A commit that schedules an event has
// it started, and so does the keeper if it finds some. It exits when there have been none for a minute.
//
// It sleeps until the next time that it knows, or until a commit sets an earlier alarm (worker/schedule_alarm.hpp).
// That time is on the wall clock, so it reads the clock every few seconds, but runs no query for that.
#include "pg/extension.hpp"
#include "pg/settings.hpp"
#include "relay/store/log_room.hpp"
#include "relay/store/parked_table.hpp"
#include "scheduler/release.hpp"
#include "worker/disk_reserve.hpp"
#include "worker/notes.hpp"
#include "worker/schedule_alarm.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "storage/ipc.h"
#include "utils/timestamp.h"

PGDLLEXPORT void outbox_scheduler_main(Datum argument);
}

namespace outbox::scheduler {

namespace {

using namespace std::chrono_literals;

constexpr auto clock_interval = 5s;
constexpr auto room_interval = 1s; // between two checks of the log's limits
constexpr auto hold_interval = 2s;
constexpr auto held_scan_interval = 30s; // nothing announces that a held event was cancelled
constexpr auto time_without_events = 1min;
// Finds the rows that a restore has written without the table's trigger.
constexpr auto full_scan_interval = 5min;

// Ends a round without a change. The events are safer where they are.
struct Held {
    std::string reason;
};

class Scheduler {
  public:
    relay::End run();

  private:
    void release_due_events();
    void check_room();
    Scan scan(const Range &range);
    Clock::time_point next_work() const;
    bool is_unneeded();

    relay::WorkerSlot &own_ = relay::own_slot();
    Agenda agenda_;
    HeldEvents held_;
    Clock::time_point held_since_;
    Clock::time_point held_until_;
    Clock::time_point room_checked_at_;
    Clock::time_point scanned_at_ = Clock::now();
};

// The agenda has passed the held events. To release them in order, it begins again.
void Scheduler::check_room()
{
    const Clock::time_point now = Clock::now();
    if (now - room_checked_at_ < room_interval)
        return;
    std::vector<FullRelay> relays;
    relay::in_transaction("checking the limits of the log", [&] {
        if (!OidIsValid(pg::call([] { return pg::table_oid("scheduled_event"); })))
            throw pg::Error("the extension was dropped", ERRCODE_UNDEFINED_TABLE);
        if (const std::string limit = relay::nearby_common_limit(); !limit.empty())
            throw Held{relay::in_database(limit)};
        relays = load_full_relays();
    });
    room_checked_at_ = Clock::now();
    if (!held_.empty()) {
        if (relays == held_.relays() && now - held_since_ < held_scan_interval)
            return;
        agenda_ = {};
        agenda_.announce(worker::any_time);
    }
    held_ = HeldEvents(std::move(relays));
    held_since_ = now;
}

Scan Scheduler::scan(const Range &range)
{
    if (pg::settings::hold_scheduled)
        throw Held{"the setting outbox_relay.hold_scheduled is on"};
    if (held_.empty()) // otherwise it has been checked, and the agenda must not change during its scan
        check_room();
    if (held_.is_full())
        throw Held{held_.reason()};
    std::optional<Scan> result;
    relay::in_transaction("releasing scheduled events", [&] { result = release(range, held_); });
    if (!result)
        throw Held{"they were restored or copied, and no relay or webhook has been resumed or created since"};
    relay::set_resting_activity(result->locked ? "an open transaction has changed an event that is due"
                                               : "waiting for the next scheduled event");
    scanned_at_ = Clock::now();
    return *result;
}

// outbox.problems() reads the reason from pg_stat_activity.
void report_held(const std::string &reason)
{
    relay::set_resting_activity(reason);
    if (worker::notes::add("warned of held events", 10min, std::hash<std::string>()(reason)))
        pg::warn("outbox_relay: scheduled events are held back: " + reason, "They wait in outbox.scheduled.");
}

// The alarm is taken before the snapshot, so a commit is either seen or sets it again.
void Scheduler::release_due_events()
{
    if (worker::notes::add("scanned all events", full_scan_interval))
        agenda_.announce(worker::any_time);
    agenda_.announce(own_.alarm.exchange(worker::never));
    std::string reason;
    try {
        if (!held_.empty())
            check_room();
        agenda_.run(GetCurrentTimestamp(), Clock::now(), [this](const Range &range) { return scan(range); });
    } catch (const Held &held) {
        reason = held.reason;
    } catch (const pg::Error &error) {
        if (!relay::passes_by_itself(error) && !worker::is_disk_full(error) && !relay::stop_requested())
            throw;
        reason = error.what();
    }
    if (!reason.empty() && !relay::stop_requested()) {
        held_until_ = Clock::now() + hold_interval;
        return report_held(reason);
    }
    if (!held_.empty())
        report_held(held_.reason());
    if (!agenda_.is_behind()) // so that commits with later times need not wake it
        worker::lower_alarm(own_, agenda_.next_due());
}

Clock::time_point Scheduler::next_work() const
{
    const Clock::time_point next_check = held_.empty() ? Clock::time_point::max() : room_checked_at_ + hold_interval;
    return std::max(held_until_,
                    std::min({worker::on_steady_clock(agenda_.next_due()), agenda_.next_revisit(), next_check}));
}

bool Scheduler::is_unneeded()
{
    if (agenda_.earliest() != highest || Clock::now() - scanned_at_ < time_without_events)
        return false;
    bool has_events = true;
    relay::in_transaction("looking for scheduled events", [&] { has_events = has_scheduled_events(); });
    scanned_at_ = Clock::now();
    return !has_events;
}

relay::End Scheduler::run()
{
    while (!relay::stop_requested()) {
        relay::attend_server();
        if (own_.requested.exchange(false) || Clock::now() >= held_until_)
            release_due_events();
        if (is_unneeded())
            return relay::End::obsolete;
        const Clock::time_point next = next_work();
        worker::report_next_work(next);
        // The next turn would pass the same held events again, and might never get past them.
        const bool is_passing_held = !held_.empty() && agenda_.is_behind() && held_until_ <= Clock::now() &&
                                     Clock::now() - held_since_ < hold_interval;
        if (worker::yield_requested() && !is_passing_held) {
            const std::int64_t earliest = held_.empty() ? agenda_.earliest() : worker::any_time;
            worker::lower_alarm(own_, earliest);
            // The alarm of a held or locked event has passed, and would bring the worker back immediately.
            if (earliest < agenda_.next_due() || held_until_ > Clock::now())
                worker::forbid_turn_before(Clock::now() + hold_interval);
            return relay::End::yielded;
        }
        if (!relay::stop_requested())
            relay::wait_for_latch(std::min(next, Clock::now() + clock_interval), relay::Wait::events);
    }
    return relay::End::in_order;
}

relay::End how_it_ends = relay::End::failed;

// Only a worker that yields hands over what it knew.
void detach(int, Datum slot)
{
    if (how_it_ends != relay::End::yielded)
        relay::own_slot().alarm = worker::any_time;
    relay::detach_worker(relay::WorkerKind::scheduler, DatumGetInt32(slot), how_it_ends);
}

} // namespace

} // namespace outbox::scheduler

void outbox_scheduler_main(Datum argument)
{
    using namespace outbox;
    pg::entry([&] {
        relay::begin_worker();
        const auto key = relay::attach_worker(relay::WorkerKind::scheduler, DatumGetInt32(argument));
        if (!key)
            return;
        before_shmem_exit(scheduler::detach, argument);
        relay::connect_to_database(key->database);
        relay::end_statements_on_stop();
        scheduler::how_it_ends = scheduler::Scheduler().run();
    });
    proc_exit(0);
}
