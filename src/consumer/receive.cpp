#include "consumer/receive.hpp"

#include "consumer/batch_report.hpp"
#include "consumer/one_per_key.hpp"
#include "consumer/receipts.hpp"
#include "consumer/upkeep.hpp"
#include "log/read/standby_gate.hpp"
#include "pg/settings.hpp"
#include "pg/subtransaction.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "postmaster/interrupt.h"
#include "storage/condition_variable.h"

bool pq_check_connection(); // libpq/libpq.h needs the headers of Kerberos
}

namespace outbox::consumer {

namespace {

using namespace std::chrono_literals;
using Time = Clock::time_point;

// A call that is not to wait must still find the events that are there. So it waits this long for the keeper, and for
// another client that is only looking. It also waits for the synchronous standby until that is overdue.
constexpr auto patience = 1s;
constexpr auto paused_interval = 200ms;

void sleep_until(Time time)
{
    relay::wait_for_latch(time, relay::Wait::events);
    pg::call([] { CHECK_FOR_INTERRUPTS(); });
}

// A session that waits does not notice that its client has gone. If it then took a batch, the lane would suspect those
// events of having ended the client. So the session ends instead, as with client_connection_check_interval.
bool has_client()
{
    if (MyProcPort == nullptr || pg::call([] { return pq_check_connection(); }))
        return true;
    ClientConnectionLost = 1;
    InterruptPending = 1;
    return false;
}

class Receiver {
  public:
    Receiver(const std::string &name, std::size_t max_events, Clock::duration wait,
             std::shared_ptr<const Statement> statement)
        : max_events_(max_events), deadline_(Clock::now() + wait), statement_(std::move(statement))
    {
        if (!reuse_last_relay(name))
            open(name);
    }

    const Batch *run();
    const ConsumerRelay &relay() const { return relay_; }

  private:
    struct Lane {
        Time tried_at{};       // by this call
        bool is_unseen = true; // by this call, since the relay last changed
        Time not_before{};
        Clock::duration backoff = 1ms;

        void start_over(bool unseen) { *this = {.tried_at = tried_at, .is_unseen = unseen}; }
        // Nothing announces that the keeper or a user has released a lock.
        void put_off()
        {
            not_before = Clock::now() + backoff;
            backoff = std::min<Clock::duration>(2 * backoff, relay::parked_lock_interval);
        }
        bool is_long_put_off() const { return backoff == relay::parked_lock_interval; }
    };
    struct Survey {
        std::optional<int> lane; // to look at now
        Time next = Time::max(); // otherwise
        ConditionVariable *clients = nullptr;
        bool lacks_slots = false;
    };

    bool reuse_last_relay(const std::string &name);
    void open(const std::string &name);
    void reopen_with_slots();
    Survey survey();
    static Time next_look(const SharedLane &shared, Lane &lane, Time now);
    void sleep(const Survey &last, Time until);
    std::optional<Batch> look(int number, LaneLocks &locks);
    std::optional<Batch> read(int number);
    const Batch *hand_over(Batch batch, LaneLocks &locks);
    bool wait_for_standby(int number, bool is_reported);

    std::size_t max_events_;
    Time deadline_;
    std::shared_ptr<const Statement> statement_;
    ConsumerRelay relay_;
    std::uint32_t relay_changes_ = 0;
    std::vector<Lane> lanes_;
};

// The relay that this session has last read a lane of, and relay::relay_changes() at that time.
std::optional<std::pair<ConsumerRelay, std::uint32_t>> last_relay;

// read() loads the relay in any case, and starts over if it differs. A call that has not come to read() checks nothing,
// so it leaves no relay for the next one.
bool Receiver::reuse_last_relay(const std::string &name)
{
    auto last = std::exchange(last_relay, std::nullopt);
    if (!last || last->first.name != name || last->second != relay::relay_changes() || !may_receive(last->first))
        return false;
    std::tie(relay_, relay_changes_) = std::move(*last);
    lanes_.resize(relay_.lanes);
    return true;
}

void Receiver::open(const std::string &name)
{
    relay_changes_ = relay::relay_changes();
    const bool was_paused = relay_.is_paused;
    relay_ = open_relay(name);
    lanes_.resize(relay_.is_paused || relay_.awaits_pull ? 0 : relay_.lanes);
    for (Lane &lane : lanes_)
        lane.start_over(true);
    if (!relay_.is_paused || was_paused)
        return;
    pg::call([&] {
        ereport(NOTICE, errmsg("relay \"%s\" is paused, or was restored", name.c_str()),
                errhint("Its events wait for outbox.resume_destination()."));
    });
}

// Reading the relay locks its table, so the extension still has a keeper, which frees the slots in the end.
void Receiver::reopen_with_slots()
{
    pg::call([] { CHECK_FOR_INTERRUPTS(); });
    pg::then_roll_back([&] {
        become_owner();
        if (const std::optional<RelayState> state = load_state(relay_.name); state && !take_slots(state->relay))
            throw no_room_for(relay_);
    });
    open(std::string(relay_.name));
}

// The first look at each lane uses up no patience, however long it takes. A slow one would otherwise hide the others.
const Batch *Receiver::run()
{
    Time patient_until = Clock::now() + patience;
    for (;;) {
        if (relay_changes_ != relay::relay_changes())
            open(std::string(relay_.name));
        const Survey found = survey();
        if (found.lacks_slots) {
            reopen_with_slots();
            continue;
        }
        if (found.lane) {
            const Time began = Clock::now();
            const bool is_first_look = std::exchange(lanes_[*found.lane].tried_at, began) == Time{};
            LaneLocks locks(relay_, *found.lane);
            if (std::optional<Batch> batch = look(*found.lane, locks))
                return hand_over(std::move(*batch), locks);
            if (is_first_look)
                patient_until += Clock::now() - began;
        }
        const Time end = std::ranges::any_of(lanes_, &Lane::is_unseen) ? std::max(deadline_, patient_until) : deadline_;
        if (Clock::now() >= end)
            return nullptr;
        if (!found.lane)
            sleep(found, std::min(found.next, end));
    }
}

// Lanes take turns within a call and between calls, so an empty one that commits keep waking cannot starve the others.
Receiver::Survey Receiver::survey()
{
    const Time now = Clock::now();
    Survey result{.next = lanes_.empty() ? now + paused_interval : Time::max()};
    std::pair first_turn{Time::max(), Time::max()};
    const relay::RegistryLock lock;
    for (int number = 0; number < std::ssize(lanes_); ++number) {
        const std::optional<SharedLane> shared = find_shared_lane(relay_, number);
        if (!shared)
            return {.next = now, .lacks_slots = true};
        const Time next = next_look(*shared, lanes_[number], now);
        result.clients = shared->entry.clients;
        result.next = std::min(result.next, next);
        if (const std::pair turn{lanes_[number].tried_at, shared->state.taken_at}; next <= now && turn < first_turn) {
            first_turn = turn;
            result.lane = number;
        }
    }
    return result;
}

// A lane that another client has is offered when that one is done. As in a worker, a poll makes up for a lost wake-up.
// It also shows that the lane is being read. Only the client that has looked last polls, or else the keeper.
Time Receiver::next_look(const SharedLane &shared, Lane &lane, Time now)
{
    if (shared.entry.client_pid != 0 && shared.entry.client_pid != MyProcPid) {
        const Time overdue = overdue_at(shared);
        if (overdue <= now)
            ask_keeper(shared); // it may be taking turns with other workers
        lane.is_unseen = false;
        return overdue <= now ? now + patience : overdue;
    }
    if (lane.is_unseen || !shared.entry.sleeping)
        return lane.not_before;
    const std::chrono::milliseconds interval(pg::settings::poll_interval_max);
    const Time poll = shared.state.looked_by == MyProcPid ? shared.state.looked_at + interval : Time::max();
    return std::max(lane.not_before, std::min(poll, shared.state.parked.none_due_until));
}

// A subtransaction's rollback takes the process off the list of waiters, so it enters that only now, and checks again.
void Receiver::sleep(const Survey &last, Time until)
{
    if (last.clients == nullptr)
        return sleep_until(until);
    const std::uint32_t event = relay::wait_event(relay::Wait::events);
    pg::call([&] { ConditionVariablePrepareToSleep(last.clients); });
    if (const Survey again = survey(); !again.lane && relay_changes_ == relay::relay_changes()) {
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(std::min(until, again.next) - Clock::now());
        pg::call([&] { ConditionVariableTimedSleep(last.clients, std::max<long>(left.count(), 0), event); });
    }
    pg::call([] { ConditionVariableCancelSleep(); });
}

// Returns a batch with events, and then keeps the locks.
std::optional<Batch> Receiver::look(int number, LaneLocks &locks)
{
    pg::call([] { CHECK_FOR_INTERRUPTS(); });
    if (!locks.acquire()) {
        lanes_[number].put_off();
        const relay::RegistryLock lock;
        const std::optional<SharedLane> shared = find_shared_lane(relay_, number);
        if (shared && lanes_[number].is_long_put_off())
            report_locked(*shared);
        else if (shared)
            report_blocked(*shared);
        return std::nullopt;
    }
    if (std::optional<Batch> batch = read(number); batch && !batch->deliveries.empty())
        return batch;
    locks.release();
    return std::nullopt;
}

// Returns nothing if the lane cannot be read yet.
std::optional<Batch> Receiver::read(int number)
{
    int slot = 0;
    LaneState known;
    Failures failures;
    std::optional<Failures> uncommitted;
    {
        const relay::RegistryLock lock;
        const std::optional<SharedLane> found = find_shared_lane(relay_, number);
        if (!found)
            return std::nullopt;
        const SharedLane &shared = *found;
        if (relay_.awaits_keeper() || shared.state.suspects.culprit() || is_reserved_for_keeper(shared)) {
            ask_keeper(shared);
            report_blocked(shared);
            lanes_[number].put_off();
            return std::nullopt;
        }
        shared.entry.sleeping = true; // before the snapshot, so that any later commit clears it
        shared.state.looked_at = Clock::now();
        shared.state.looked_by = MyProcPid;
        shared.state.wanted_events = std::max(shared.state.wanted_events, max_events_); // the read may be canceled
        slot = shared.slot;
        known = shared.state;
        if (shared.entry.client_pid == MyProcPid)
            uncommitted = uncommitted_failures(slot);
        failures = uncommitted.value_or(failures_of(shared));
    }
    std::optional<Batch> batch;
    pg::then_roll_back([&] {
        become_owner();
        if (const auto state = load_state(relay_.name); state && state->relay == relay_)
            batch = read_batch(*state, number, slot, {known.suspects.batch_limit(max_events_)}, known.parked, failures);
    });
    if (!batch) {
        open(std::string(relay_.name));
        return std::nullopt;
    }
    last_relay = {relay_, relay_changes_};
    lanes_[number].start_over(false);
    const relay::RegistryLock lock;
    const SharedLane shared = shared_lane(relay_, number);
    shared.state.parked = known.parked;
    if (!uncommitted)
        share_failures(shared, batch->failures);
    limit_keys(*batch, statement_->plan);
    if (batch->deliveries.empty()) {
        report_empty(shared, *batch);
        if (needs_record(*batch))
            ask_keeper(shared);
    }
    return batch;
}

// Returns nothing if the events are too new for the statement, the synchronous standby does not get them in time, or
// the client has gone.
const Batch *Receiver::hand_over(Batch batch, LaneLocks &locks)
{
    // A join would take the rows of newer events for deleted. The client's next statement sees them.
    const auto first_unseen = std::ranges::find_if(batch.deliveries, [&](const Delivery &each) {
        return !each.is_retry && statement_->misses_rows_of(each.event->xid);
    });
    keep_first(batch, first_unseen - batch.deliveries.begin());
    if (batch.deliveries.empty()) {
        locks.release();
        const relay::RegistryLock lock;
        if (const std::optional<SharedLane> shared = find_shared_lane(relay_, batch.lane))
            offer(*shared);
        return nullptr;
    }
    const Batch &kept = add_receipt(std::move(batch), statement_);
    bool is_standby_reported = false;
    {
        const relay::RegistryLock lock;
        is_standby_reported = shared_lane(relay_, kept.lane).state.awaits_standby;
        // This client may have taken the wake-up for another lane.
        for (int other = 0; other < relay_.lanes; ++other)
            if (const SharedLane shared = shared_lane(relay_, other);
                shared.entry.client_pid == 0 && !shared.entry.sleeping)
                offer(shared);
    }
    if (wait_for_standby(kept.lane, is_standby_reported) && has_client())
        return &kept;
    withdraw_receipt();
    locks.release();
    return nullptr;
}

// A reload may have cleared synchronous_standby_names, which only the session's next statement can see.
bool Receiver::wait_for_standby(int number, bool is_reported)
{
    const auto report = [&](bool is_overdue) {
        is_reported = is_overdue;
        const relay::RegistryLock lock;
        report_standby(shared_lane(relay_, number), is_overdue);
    };
    log::StandbyGate gate;
    for (gate.close(Clock::now()); !gate.poll();) {
        const Time now = Clock::now();
        Time until = gate.next_poll(now);
        if (gate.is_overdue(now)) {
            report(true);
            if (now >= deadline_ || ConfigReloadPending)
                return false;
            until = std::min(until, deadline_);
        }
        sleep_until(until);
    }
    if (is_reported)
        report(false);
    return true;
}

} // namespace

const Batch *receive(const std::string &relay, std::size_t max_events, Clock::duration wait,
                     std::shared_ptr<const Statement> statement)
{
    require_no_open_batch(relay);
    Receiver receiver(relay, max_events, wait, std::move(statement));
    const Batch *batch = receiver.run();
    if (batch == nullptr)
        add_empty_receipt(receiver.relay());
    return batch;
}

} // namespace outbox::consumer
