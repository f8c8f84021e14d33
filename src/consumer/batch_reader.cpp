#include "consumer/batch.hpp"

#include "consumer/parked_queries.hpp"
#include "log/event_kind.hpp"
#include "log/read/window.hpp"
#include "pg/settings.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/commit_wakeup.hpp"

extern "C" {
#include "common/hashfn.h"
}

#include <unordered_set>

namespace outbox::consumer {

namespace {

// The first query of a window sorts that many rows, in the client's work_mem.
constexpr std::int64_t rows_per_query = 1000;
// A batch that is not full ends after so many passed events, so that its events do not wait for a long search.
constexpr std::int64_t longest_search = 100'000;
constexpr std::chrono::minutes recount_interval{1};
// Each probe may park that many events to get past a run of bad ones.
constexpr std::int64_t longest_leap = 1000;
// A client may stop at its first empty batch, so untried events come without a pause at first.
constexpr SearchPace client_pace{0};

class BatchReader {
  public:
    BatchReader(const RelayState &state, int lane, int slot, const BatchLimits &limits, ParkedSummary &summary,
                const Failures &failures)
        : state_(state), slot_(slot), limits_(limits),
          summary_(summary), batch_{
                                 .relay = state.relay, .lane = lane, .failures = failures, .read_at = relay::wall_now()}
    {
    }

    Batch read() &&
    {
        batch_.progress = log::load_progress(relay_.relay_id, batch_.lane).value_or(log::Progress{});
        if (const std::optional<log::EventId> ahead = batch_.progress.position.ahead)
            batch_.failures.delivered_probe = *ahead;
        update_summary();
        // After a recount, the summary may include the events of other lanes, which are not this lane's arrears.
        batch_.parked = relay_.lanes == 1 ? summary_.rows : std::min(summary_.rows, policy_.waiting());
        policy_.count(batch_.parked, 0, now_);
        batch_.stored = summary_.rows;
        check_room();
        if (batch_.is_held && limits_.has_retries && read_probe())
            return std::move(batch_);
        if (!limits_.has_retries)
            read_log();
        else if (order_.takes_turns(policy_, now_))
            read_in_turns();
        else
            read_in_order();
        if (batch_.is_held)
            summary_.none_due_until = std::min(summary_.none_due_until, summary_.probes.next_at());
        return std::move(batch_);
    }

  private:
    void update_summary();
    void reconsider_failures();
    // Parked events keep failing, so none is read now.
    bool rests() const { return batch_.failures.pace.next_load(now_) > now_; }
    bool is_before_probe() const;
    std::int64_t room_to_park();
    bool read_probe();
    void read_in_order();
    void read_in_turns();
    bool read_other_tenants(std::optional<Try> kind);
    void note_next_due(relay::WallTime next_probe);
    void read_turn(Try kind);
    bool leap();
    bool read_kind(Try kind);
    std::optional<relay::WallTime> read_due(const TryOrder::Search &search, const std::vector<int> &left_out = {});
    void add_parked(std::span<const relay::ParkedRow> rows);
    void keep_newest_key(std::size_t among);
    void read_log();
    bool is_of_lane(const log::EventView &head) const;
    bool is_wanted(const log::EventView &head);
    void filter_out(const log::EventView &head);
    void take(const log::EventView &event);
    bool add(const log::EventView &event, relay::ParkedRow row, bool is_retry);
    void set_aside_held_events(std::size_t first);
    void check_room();

    const RelayState &state_;
    const ConsumerRelay &relay_ = state_.relay;
    const std::size_t max_bytes_ = pg::settings::kilobytes(pg::settings::batch_bytes);
    const relay::ParkingRules rules_ = relay::parking_rules(*relay_.options);
    const std::int64_t max_parked_ = static_cast<std::int64_t>(rules_.max_parked);
    int slot_;
    BatchLimits limits_;
    ParkedSummary &summary_;
    Batch batch_;
    FailurePolicy &policy_ = batch_.failures.policy;
    TryOrder &order_ = batch_.failures.order;
    const relay::WallTime now_ = batch_.read_at;
    std::size_t bytes_ = 0;
    std::unordered_set<std::string_view> event_ids_;
    std::set<log::EventId> retries_;
    std::set<relay::OrderingKey> waiting_keys_; // they stay held, even if the dead event before them expires meanwhile
    std::optional<log::EventId> left_over_;     // read from the log, but not taken
    bool is_full_ = false;
    bool has_ended_ = false; // an event did not fit, and none may overtake it
};

// Commits keep the count up to date, but it may have begun too high. So it is checked before it holds the lane.
void BatchReader::update_summary()
{
    const std::uint32_t relay_changes = relay::relay_changes();
    const auto now = Clock::now();
    if (summary_.relay_changes != relay_changes)
        reconsider_failures();
    if (!state_.has_parked_rows) {
        order_.nothing_is_parked(now_);
        summary_ = {.relay_changes = relay_changes, .none_due_until = Clock::time_point::max()};
    } else if (summary_.relay_changes != relay_changes ||
               (room_to_park() <= 0 && now - summary_.found_full_at > recount_interval)) {
        summary_ = {.relay_changes = relay_changes, .rows = count_parked(relay_, batch_.lane, max_parked_)};
        if (summary_.rows >= max_parked_)
            summary_.found_full_at = now;
    }
}

// A batch that passes the probe and then fails leaves its other events outstanding. The lane must not stop before
// those, because no search offers them as probes again for a while.
bool BatchReader::is_before_probe() const
{
    const log::Position &position = batch_.progress.position;
    const auto &outstanding = position.outstanding.ranges();
    return position.ahead || (!outstanding.empty() && outstanding.front().first < batch_.failures.delivered_probe);
}

// As in relay::Parking::full(), the lane may grow by max_parked after each success. It reads on to a delivered probe.
std::int64_t BatchReader::room_to_park()
{
    std::int64_t &at_success = batch_.failures.parked_at_success;
    at_success = std::min(at_success, summary_.rows);
    return is_before_probe() ? max_parked_ : at_success + max_parked_ - summary_.rows;
}

// An operator may have asked for retries, or removed the failed events. Or only another relay has changed.
void BatchReader::reconsider_failures()
{
    order_ = {};
    batch_.failures.pace = {};
    if (policy_.failing_since() == relay::WallTime{})
        return;
    if (relay::has_requested_retry(relay_.relay_id))
        policy_.resume_calls(now_);
    forget_settled_failures(relay_, batch_.lane, batch_.failures);
}

bool BatchReader::read_probe()
{
    if (summary_.probes.next_at() > Clock::now())
        return false;
    summary_.probes.read_next(
        relay_.relay_id, log::WindowReader(batch_.progress.position, relay_.lanes_change.value_or(state_.snapshot)),
        [&](const log::EventView &head) { return is_of_lane(head) && relay_.options->filter.passes(head); },
        [&](const log::EventView &event) {
            add(event, {.id = event.id}, false);
            batch_.deliveries.back().is_ahead = true;
        });
    return !batch_.deliveries.empty();
}

// A waiting client looks again at that time.
void BatchReader::note_next_due(relay::WallTime next_probe)
{
    const auto steady = [&](relay::WallTime time) { return Clock::now() + (time - now_); };
    summary_.none_due_until =
        rests() ? steady(batch_.failures.pace.next_load(now_)) : next_due(relay_, batch_.lane, now_);
    if (next_probe != relay::WallTime::max())
        summary_.none_due_until = std::min<Clock::time_point>(summary_.none_due_until, steady(next_probe));
}

void BatchReader::read_in_order()
{
    if (summary_.none_due_until <= Clock::now() &&
        (rests() || !(read_other_tenants(std::nullopt) || read_due({.due = {.until = now_}}))))
        note_next_due(relay::WallTime::max());
    read_log();
}

void BatchReader::read_in_turns()
{
    batch_.backs_off = policy_.is_backing_off();
    summary_.none_due_until = {};
    if (!batch_.backs_off && read_other_tenants(std::nullopt))
        return read_log();
    if (batch_.backs_off && is_before_probe() && leap()) // the clients work, so the lane need not wait
        return;
    const relay::WallTime next_probe = TryOrder::take_turns(policy_, client_pace, now_, [&](Try kind) {
        read_turn(kind);
        return !batch_.deliveries.empty();
    });
    if (batch_.deliveries.empty())
        note_next_due(next_probe);
}

// While some tenants keep failing, the due events of the others go first. Returns whether there are any.
bool BatchReader::read_other_tenants(std::optional<Try> kind)
{
    FailingTenants &tenants = batch_.failures.tenants;
    const std::vector<int> failing = tenants.list();
    if (failing.empty() || rests())
        return false;
    const auto due_at = read_due({kind, {std::min(tenants.others_due_from, now_), now_}}, failing);
    if (!kind && !due_at)
        tenants.others_due_from = now_;
    return due_at.has_value();
}

void BatchReader::read_turn(Try kind)
{
    if (!policy_.is_backing_off()) {
        // A failure ends the batch, so untried events begin with those from where the last one has not failed.
        const bool starts_with_log = kind == Try::first && !batch_.failures.has_failed_in_log;
        if (starts_with_log)
            read_log();
        const bool has_parked = batch_.deliveries.size() < limits_.events && !has_ended_ && read_kind(kind);
        if (!starts_with_log && (has_parked || kind == Try::first))
            read_log();
        return;
    }
    // The log has the newest keys, and all others are parked.
    const bool starts_with_log = kind == Try::first && !order_.has_promising() && !policy_.probes_oldest();
    if (starts_with_log && leap())
        return;
    const std::size_t wanted = std::exchange(limits_.events, 1);
    const bool has_parked = (kind == Try::retry && read_other_tenants(kind)) || read_kind(kind);
    limits_.events = wanted;
    if (!has_parked && !starts_with_log && kind == Try::first)
        leap();
}

// Takes a probe from the log, and parks the events before it. Returns whether there is one.
bool BatchReader::leap()
{
    const std::size_t length = std::clamp<std::int64_t>(room_to_park(), 1, longest_leap);
    const std::size_t wanted = std::exchange(limits_.events, std::max(limits_.events, length));
    read_log();
    limits_.events = wanted;
    if (!batch_.deliveries.empty())
        keep_newest_key(length);
    return !batch_.deliveries.empty();
}

// Returns whether any parked event is due.
bool BatchReader::read_kind(Try kind)
{
    return !rests() &&
           order_.find(kind, policy_, now_, [&](const TryOrder::Search &search) { return read_due(search); });
}

// Returns when the first of the events became due, if there is any.
std::optional<relay::WallTime> BatchReader::read_due(const TryOrder::Search &search, const std::vector<int> &left_out)
{
    const std::vector<relay::ParkedRow> due =
        load_due(relay_, batch_.lane, search, batch_.failures.pace.load_size(limits_.events - batch_.deliveries.size()),
                 left_out);
    if (due.empty())
        return std::nullopt;
    for (auto from = due.begin(); from != due.end() && !has_ended_;) {
        const auto to = std::ranges::is_sorted_until(from, due.end(), {}, &relay::ParkedRow::id);
        add_parked({from, to});
        from = to;
    }
    return due.front().next_attempt.value_or(now_);
}

// The IDs must ascend.
void BatchReader::add_parked(std::span<const relay::ParkedRow> rows)
{
    const std::size_t expected = retries_.size() + rows.size();
    std::vector<log::EventId> ids;
    std::ranges::transform(rows, std::back_inserter(ids), &relay::ParkedRow::id);
    relay::read_parked(relay_.relay_id, ids, max_bytes_, [&](const log::EventView &event) {
        if (add(event, *std::ranges::lower_bound(rows, event.id, {}, &relay::ParkedRow::id), true))
            retries_.insert(event.id);
    });
    has_ended_ |= retries_.size() < expected;
}

// Of the first `among` events, leaves only the one that begins the last key. The events before it are parked, with
// times that keep the order of their keys. Those after it may have its key, so they stay in the log.
void BatchReader::keep_newest_key(std::size_t among)
{
    std::vector<Delivery> read = std::exchange(batch_.deliveries, {});
    std::unordered_set<relay::OrderingKey> keys;
    std::size_t probe = 0;
    for (std::size_t place = 0; place < std::min(among, read.size()); ++place)
        if (relay::ParkedRow &row = read[place].row; !row.key || keys.insert(row.key).second) {
            row.next_attempt = now_ + std::chrono::microseconds(place);
            probe = place;
            const log::EventView &event = *read[place].event;
            if (batch_.failures.hints.is_promising(row.key.value_or(row.id.value),
                                                   Origin::of(event.workspace_id.value_or(""), event.event_type),
                                                   policy_))
                order_.prefer({*row.next_attempt, *row.next_attempt});
        }
    for (const Delivery &passed : std::span(read).first(probe)) {
        batch_.waiting.push_back(passed.row);
        ++batch_.progress.settled;
    }
    for (const Delivery &later : std::span(read).subspan(probe + 1))
        batch_.progress.position.outstanding.insert(later.row.id);
    batch_.deliveries.push_back(std::move(read[probe]));
}

void BatchReader::read_log()
{
    log::Position &position = batch_.progress.position;
    log::WindowReader reader(position, relay_.lanes_change.value_or(state_.snapshot));
    worker::declare_interest(slot_, relay_.options->filter.hash(), relay_.lanes);
    auto end = log::WindowReader::Chunk::more;
    for (check_room(); !is_full_ && end == log::WindowReader::Chunk::more; check_room()) {
        const std::size_t first = batch_.deliveries.size();
        end = reader.read(
            {rows_per_query, max_bytes_, &is_full_}, [this](const auto &event) { take(event); },
            [this](const auto &head) { return is_wanted(head); });
        batch_.has_searched |= reader.position().open != position.open;
        const bool was_full = is_full_;
        if (state_.has_parked_rows)
            set_aside_held_events(first);
        has_ended_ |= was_full && !batch_.deliveries.empty(); // filling up what was set aside could take many queries
    }
    batch_.has_moved |= position != reader.position();
    position = reader.position();
    if (left_over_)
        position.outstanding.insert(*left_over_);
}

bool BatchReader::is_of_lane(const log::EventView &head) const
{
    return relay::lane_of(relay::ordering_key_of(head), head.id, relay_.lanes) == batch_.lane;
}

bool BatchReader::is_wanted(const log::EventView &head)
{
    const bool passes = relay_.options->filter.passes(head);
    if (!passes)
        worker::ignore_kind(slot_, log::kind_of(head));
    if (!is_of_lane(head)) {
        ++batch_.passed;
        return false;
    }
    batch_.progress.highest = std::max(batch_.progress.highest, head.id);
    if (!passes)
        filter_out(head);
    return passes;
}

void BatchReader::filter_out(const log::EventView &head)
{
    ++batch_.passed;
    batch_.filtered.add(head.id, head.event_type);
    check_room();
}

void BatchReader::take(const log::EventView &event)
{
    if (!relay::is_owed_to_relay(event, relay_.relay_id))
        return filter_out(event);
    if (!add(event, {.id = event.id}, false))
        left_over_ = event.id;
    check_room();
}

// A client names an event by its event_id, which a replayed copy shares with its original. So they are never in one
// batch.
bool BatchReader::add(const log::EventView &event, relay::ParkedRow row, bool is_retry)
{
    has_ended_ |= event_ids_.contains(event.event_id) ||
                  (!batch_.deliveries.empty() && bytes_ + event.payload.size() > max_bytes_);
    if (has_ended_)
        return false;
    row.key = relay::ordering_key_of(event);
    batch_.deliveries.push_back({std::move(row), is_retry, std::make_unique<log::OwnedEvent>(event)});
    event_ids_.insert(batch_.deliveries.back().event->event_id);
    bytes_ += event.payload.size();
    return true;
}

// A new event may follow the parked ones of its key in this batch, but only if the batch has them all.
void BatchReader::set_aside_held_events(std::size_t first)
{
    std::vector<Delivery> &deliveries = batch_.deliveries;
    std::vector<const relay::ParkedRow *> rows;
    for (const Delivery &delivery : std::span(deliveries).subspan(first))
        rows.push_back(&delivery.row);
    if (rows.empty())
        return;
    std::size_t place = first;
    for (const auto &[is_parked, last_of_key] : find_neighbors(relay_.relay_id, rows)) {
        Delivery &delivery = deliveries[place++];
        if (!is_parked && !waiting_keys_.contains(delivery.row.key) &&
            (!last_of_key || retries_.contains(*last_of_key)))
            continue;
        if (!is_parked) {
            batch_.waiting.push_back(delivery.row);
            waiting_keys_.insert(delivery.row.key);
        }
        ++batch_.passed;
        ++batch_.progress.settled;
        bytes_ -= delivery.event->payload.size();
        event_ids_.erase(delivery.event->event_id);
        delivery.event.reset();
    }
    std::erase_if(deliveries, [](const Delivery &delivery) { return !delivery.event; });
}

void BatchReader::check_room()
{
    batch_.is_held = std::ssize(batch_.waiting) >= room_to_park();
    is_full_ = has_ended_ || batch_.is_held || batch_.deliveries.size() >= limits_.events ||
               batch_.passed >= (batch_.deliveries.empty() ? limits_.passed : longest_search);
}

} // namespace

int tenant_of(const Delivery &delivery)
{
    const std::string tenant = relay::in_database(std::string(delivery.event->workspace_id.value_or("")));
    return static_cast<int>(
        hash_bytes(reinterpret_cast<const unsigned char *>(tenant.data()), static_cast<int>(tenant.size())));
}

// While one tenant's parked events fill the batches, every other batch has the new events of the other tenants. Its own
// wait, because they may refer to parked ones.
Batch read_batch(const RelayState &state, int lane, int slot, const BatchLimits &limits, ParkedSummary &summary,
                 const Failures &failures)
{
    if (limits.has_retries && failures.tenants.draining && state.has_parked_rows) {
        Batch batch = BatchReader(state, lane, slot, {limits.events, false, rows_per_query}, summary, failures).read();
        std::set<relay::OrderingKey> left_out;
        keep_if(batch, [&](const Delivery &each) {
            if (tenant_of(each) != failures.tenants.draining && !(each.row.key && left_out.contains(each.row.key)))
                return true;
            left_out.insert(each.row.key);
            return false;
        });
        if (!batch.deliveries.empty())
            return batch;
    }
    return BatchReader(state, lane, slot, limits, summary, failures).read();
}

void keep_if(Batch &batch, const std::function<bool(const Delivery &)> &is_kept)
{
    for (Delivery &delivery : std::exchange(batch.deliveries, {})) {
        if (is_kept(delivery))
            batch.deliveries.push_back(std::move(delivery));
        else if (delivery.is_passed_in_log())
            batch.progress.position.outstanding.insert(delivery.row.id);
    }
}

void keep_first(Batch &batch, std::size_t events)
{
    if (events < batch.deliveries.size())
        keep_if(batch, [&](const Delivery &) { return batch.deliveries.size() < events; });
}

} // namespace outbox::consumer
