#include "consumer/batch_report.hpp"

#include "base/handler_error.hpp"
#include "pg/guard.hpp"
#include "relay/store/parked_table.hpp"
#include "stats/lane_stats.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/timestamp.h"
}

namespace outbox::consumer {

namespace {

// It keeps the end that marks the client's text, which only some roles may see.
std::string fit_to_last_error(const std::string &text)
{
    constexpr std::size_t room = sizeof(stats::LaneCounts::last_error) - 1;
    if (text.size() <= room)
        return text;
    const std::string_view suffix = sqlstate_suffix(text);
    const int kept = pg_mbcliplen(text.c_str(), static_cast<int>(text.size()), static_cast<int>(room - suffix.size()));
    return text.substr(0, kept).append(suffix);
}

void log_dead(const Batch &batch, const std::string &problem)
{
    pg::call([&] {
        ereport(LOG, errmsg("outbox_relay: relay %s/%d: %s", batch.relay.name.c_str(), batch.lane, problem.c_str()),
                errhint("%s", relay::dead_letters_hint), errhidestmt(true));
    });
}

void enter(stats::LaneStats &shown, stats::LaneState state, const char *detail)
{
    if (std::exchange(shown.state, state) != state)
        shown.since = GetCurrentTimestamp();
    strlcpy(shown.detail, detail, sizeof shown.detail);
    shown.moved_at = Clock::now();
    shown.delivered.advance(shown.moved_at);
}

// `detail` is for a lane without a client.
void show_client(const SharedLane &lane, stats::LaneStats &shown, const char *detail = "")
{
    shown.pid = lane.entry.client_pid;
    if (lane.state.awaits_standby)
        return enter(shown, stats::LaneState::holding, stats::awaiting_standby);
    enter(shown, shown.pid == 0 ? stats::LaneState::idle : stats::LaneState::relaying, detail);
    if (shown.pid != 0)
        snprintf(shown.detail, sizeof shown.detail, "the client in process %d has a batch", shown.pid);
}

} // namespace

Settlement end_batch(const Batch &batch, const Outcome &outcome)
{
    Settlement settlement{outcome, relay::wall_now(), batch.failures};
    if (outcome.is_postponed())
        settlement.problem = fit_to_last_error("postponed: " + relay::in_database(outcome.error));
    write_as_owner([&] {
        for (const auto &[delivery, row] : settle(batch, settlement)) {
            const std::string problem = "event " + std::string(delivery->event->event_id) +
                                        (row.dead ? " is dead, as its attempts are used up: " : ": ") +
                                        relay::in_database(row.error);
            if (row.dead && stats::admits_event_warning(batch.relay.relay_id, batch.lane, "dead"))
                log_dead(batch, problem);
            settlement.problem = fit_to_last_error(problem);
        }
    });
    return settlement;
}

void report_taken(const SharedLane &lane, const Batch &batch)
{
    if (std::exchange(lane.entry.client_pid, MyProcPid) != MyProcPid) {
        lane.state.taken_at = Clock::now();
        lane.state.reclaim_requests = lane.entry.reclaim_requests;
    }
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) {
        show_client(lane, shown);
        shown.in_flight = shown.claimed = std::ssize(batch.deliveries);
        shown.oldest_claim = GetCurrentTimestamp();
        shown.published += shown.claimed;
        for (const Delivery &delivery : batch.deliveries)
            shown.bytes += std::ssize(delivery.event->payload);
    });
}

void report_committed(const SharedLane &lane, const Batch &batch, const Settlement &settlement)
{
    const Outcome &outcome = settlement.outcome;
    const std::size_t settled = outcome.fates.size() - outcome.count(Fate::again);
    const auto failures = static_cast<std::int64_t>(settled - outcome.count(Fate::acknowledged));
    lane.state.parked.rows += settlement.parked;
    if (failures > 0 || !batch.waiting.empty())
        lane.state.parked.none_due_until = {};
    if (settled > 0)
        lane.state.suspects.settled(settled);
    const std::int64_t now = settlement.at.time_since_epoch().count();
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) {
        for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
            if (outcome.fates[place] != Fate::acknowledged)
                continue;
            const Delivery &delivery = batch.deliveries[place];
            ++shown.confirmed;
            shown.order_breaks += delivery.row.late ? 1 : 0;
            shown.delivered.add();
            shown.delays.add(now - delivery.event->created_at);
            shown.commit_delays.add(now - delivery.event->committed_at);
        }
        shown.filtered += batch.filtered.total();
        shown.refused += failures;
        if (!settlement.problem.empty()) {
            shown.last_error_at = GetCurrentTimestamp();
            strlcpy(shown.last_error, settlement.problem.c_str(), sizeof shown.last_error);
        }
    });
}

void report_released(const SharedLane &lane, const char *detail)
{
    lane.entry.client_pid = 0;
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) {
        show_client(lane, shown, detail);
        shown.in_flight = shown.claimed = shown.oldest_claim = 0;
    });
    offer(lane);
}

void report_blocked(const SharedLane &lane)
{
    stats::change_entry(lane.slot, [](stats::LaneStats &shown) { shown.moved_at = Clock::now(); });
}

void report_locked(const SharedLane &lane)
{
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) {
        show_client(lane, shown, "an open transaction, such as an operator's, has locked the lane");
    });
}

void report_standby(const SharedLane &lane, bool is_overdue)
{
    lane.state.awaits_standby = is_overdue;
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) { show_client(lane, shown); });
}

void report_empty(const SharedLane &lane, const Batch &batch)
{
    lane.state.awaits_standby = false;
    if (lane.entry.client_pid != 0) // this session has ended an earlier batch, and not yet committed
        return;
    stats::change_entry(lane.slot, [&](stats::LaneStats &shown) {
        if (batch.backs_off && !batch.is_held)
            enter(shown, stats::LaneState::holding, "events of several keys have failed, so clients get only probes");
        else if (batch.is_held)
            enter(shown, stats::LaneState::holding, "max_parked events are parked");
        else
            enter(shown, stats::LaneState::idle, "");
    });
}

} // namespace outbox::consumer
