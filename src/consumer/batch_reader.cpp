#include "consumer/batch.hpp"

#include "consumer/parked_queries.hpp"
#include "log/event_kind.hpp"
#include "log/read/window.hpp"
#include "pg/settings.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/commit_wakeup.hpp"

#include <unordered_set>

namespace outbox::consumer {

namespace {

// The first query of a window sorts that many rows, in the client's work_mem.
constexpr std::int64_t rows_per_query = 1000;
// A batch that is not full ends after so many passed events, so that its events do not wait for a long search.
constexpr std::int64_t longest_search = 100'000;
constexpr std::chrono::minutes recount_interval{1};

class BatchReader {
  public:
    BatchReader(const RelayState &state, int lane, int slot, const BatchLimits &limits, ParkedSummary &summary)
        : state_(state), slot_(slot), limits_(limits), summary_(summary), batch_{.relay = state.relay, .lane = lane}
    {
    }

    Batch read() &&
    {
        batch_.progress = log::load_progress(relay_.relay_id, batch_.lane).value_or(log::Progress{});
        update_summary();
        if (limits_.has_retries && summary_.none_due_until <= Clock::now())
            read_retries();
        read_log();
        return std::move(batch_);
    }

  private:
    void update_summary();
    void read_retries();
    void read_log();
    void take(const log::EventView &event);
    bool add(const log::EventView &event, relay::ParkedRow row, bool is_retry);
    void set_aside_held_events(std::size_t first);
    void check_room();

    const RelayState &state_;
    const ConsumerRelay &relay_ = state_.relay;
    const std::size_t max_bytes_ = pg::settings::kilobytes(pg::settings::batch_bytes);
    const std::int64_t max_parked_ = static_cast<std::int64_t>(relay::parking_rules(*relay_.options).max_parked);
    int slot_;
    BatchLimits limits_;
    ParkedSummary &summary_;
    Batch batch_;
    std::size_t bytes_ = 0;
    std::unordered_set<std::string_view> event_ids_;
    std::set<log::EventId> retries_;
    std::optional<log::EventId> left_over_; // read from the log, but not taken
    bool is_full_ = false;
    bool has_ended_ = false; // an event did not fit, and none may overtake it
};

// Commits keep the count up to date, but it may have begun too high. So it is checked before it holds the lane.
void BatchReader::update_summary()
{
    const std::uint32_t relay_changes = relay::relay_changes();
    const auto now = Clock::now();
    if (!state_.has_parked_rows) {
        summary_ = {.relay_changes = relay_changes, .none_due_until = Clock::time_point::max()};
    } else if (summary_.relay_changes != relay_changes ||
               (summary_.rows >= max_parked_ && now - summary_.found_full_at > recount_interval)) {
        summary_ = {.relay_changes = relay_changes, .rows = count_parked(relay_, batch_.lane, max_parked_)};
        if (summary_.rows >= max_parked_)
            summary_.found_full_at = now;
    }
}

void BatchReader::read_retries()
{
    const relay::WallTime now = relay::wall_now();
    const std::vector<relay::ParkedRow> due = load_due(relay_, batch_.lane, now, limits_.events);
    if (due.empty()) {
        summary_.none_due_until = next_due(relay_, batch_.lane, now);
        return;
    }
    std::vector<log::EventId> ids;
    std::ranges::transform(due, std::back_inserter(ids), &relay::ParkedRow::id);
    relay::read_parked(relay_.relay_id, ids, max_bytes_, [&](const log::EventView &event) {
        if (add(event, *std::ranges::lower_bound(due, event.id, {}, &relay::ParkedRow::id), true))
            retries_.insert(event.id);
    });
    has_ended_ |= retries_.size() < due.size();
}

void BatchReader::read_log()
{
    log::Position &position = batch_.progress.position;
    log::WindowReader reader(position, relay_.lanes_change.value_or(state_.snapshot));
    worker::use_filter(slot_, relay_.options->filter.hash());
    auto end = log::WindowReader::Chunk::more;
    for (check_room(); !is_full_ && end == log::WindowReader::Chunk::more; check_room()) {
        const std::size_t first = batch_.deliveries.size();
        end = reader.read({rows_per_query, max_bytes_, &is_full_}, [this](const auto &event) { take(event); });
        batch_.has_searched |= reader.position().open != position.open;
        const bool was_full = is_full_;
        if (state_.has_parked_rows)
            set_aside_held_events(first);
        has_ended_ |= was_full && !batch_.deliveries.empty(); // filling up what was set aside could take many queries
    }
    batch_.has_moved = position != reader.position();
    position = reader.position();
    if (left_over_)
        position.outstanding.insert(*left_over_);
}

void BatchReader::take(const log::EventView &event)
{
    const relay::OrderingKey key = relay::ordering_key_of(event);
    const bool passes = relay_.options->filter.passes(event);
    if (!passes)
        worker::ignore_kind(slot_,
                            log::kind_of(event.event_type, event.entity_type.value_or(""), event.initiator_type));
    if (relay::lane_of(key, event.id, relay_.lanes) != batch_.lane) {
        ++batch_.passed;
        return;
    }
    batch_.progress.highest = std::max(batch_.progress.highest, event.id);
    if (!passes || !relay::is_for_relay(event, relay_.relay_id)) {
        ++batch_.passed;
        batch_.filtered.add(event.id, event.event_type);
    } else if (!add(event, {.id = event.id}, false)) {
        left_over_ = event.id;
    }
    check_room();
}

// nack() names an event by its event_id, which a replayed copy shares with its original. So they are never in one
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
        if (!is_parked && (!last_of_key || retries_.contains(*last_of_key)))
            continue;
        if (!is_parked)
            batch_.waiting.push_back(delivery.row);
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
    batch_.is_held = summary_.rows + std::ssize(batch_.waiting) >= max_parked_;
    is_full_ = has_ended_ || batch_.is_held || batch_.deliveries.size() >= limits_.events ||
               batch_.passed >= (batch_.deliveries.empty() ? limits_.passed : longest_search);
}

} // namespace

Batch read_batch(const RelayState &state, int lane, int slot, const BatchLimits &limits, ParkedSummary &summary)
{
    return BatchReader(state, lane, slot, limits, summary).read();
}

} // namespace outbox::consumer
