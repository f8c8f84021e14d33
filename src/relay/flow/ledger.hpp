// Accounts for every event that a session has read: it is claimed, parked or settled. What must be stored is collected
// in the LanePlace. Plain C++; it reads no clock.
#pragma once

#include "relay/flow/flow_config.hpp"
#include "relay/flow/lane_place.hpp"
#include "stats/lane_counts.hpp"
#include "transport/publisher.hpp"

#include <span>

namespace outbox::relay {

struct DeliveryProblem {
    std::string event_id;
    std::string message;
    std::string hint;
    std::string topic; // repeats of a topic need not be logged
};

class Ledger {
  public:
    using Report = std::function<void(const DeliveryProblem &)>;
    using OtherLanesFail = std::function<bool(const FailurePolicy &, Fault)>; // see stats::other_lanes_fail()

    Ledger(const FlowConfig &config, LanePlace &place, stats::LaneCounts &counts, Report report,
           OtherLanesFail other_lanes_fail = {});

    Claims &claims() { return claims_; }
    const Claims &claims() const { return claims_; }
    Parking &parking() { return parking_; }
    const Parking &parking() const { return parking_; }
    const std::string &last_refusal() const { return last_refusal_; }
    bool was_in_doubt(log::EventId id) const { return std::ranges::binary_search(place_.in_doubt, id); }

    // Takes an event from the log. False: it was parked or settled at once.
    bool add(Claim claim, WallTime now);
    // Takes an event that Parking::due() has named.
    void add_retry(Claim claim);
    // Takes a probe from the end of the log. Unless it is delivered, it leaves no trace.
    void add_probe(Claim claim);
    bool has_probe() const { return has_probe_; }
    // The probe that has been delivered since the last call, which the reader has to pass over.
    std::optional<log::EventId> take_delivered_probe() { return std::exchange(delivered_probe_, std::nullopt); }
    void add_filtered(const Tally &filtered);
    // Takes over the table's contents, and drops claims that were skipped or discarded. `skipped` is ascending.
    void reload(Parking parking, std::vector<log::EventId> skipped, bool probe_now, WallTime now);
    // Stores the reader's position in the place, with the unsettled claims as outstanding.
    void save_position(log::Position position);
    // Remembers unanswered messages for the next session.
    void save_in_doubt(const log::Position &position);

    // Applies an outcome to the events of its message. A message of several that is refused or unfit is retried in
    // halves, to find the event that causes it.
    void apply(const transport::Outcome &outcome, std::span<const Seq> message, WallTime now);
    // Settles an event that the transform has skipped.
    void filter_out(Seq seq, WallTime now);
    // The lane's handler or transform has worked for an event.
    void function_succeeded(WallTime now);
    bool has_failed(const Claim &claim) const;
    bool route_is_held(Seq seq) const;
    // Parks the event without sending it.
    void hold_back(Seq seq, WallTime now);
    void expire_unroutable(WallTime now);

  private:
    bool given_up(const Claim &claim) const;
    Parking::Event event_of(Seq seq) const;
    void count_settled(const Claim &claim);
    void settle(Seq seq);
    void set_aside(Seq seq, WallTime now);
    void report(Seq seq, const std::string &what, const std::string &hint, const std::string &topic) const;

    void confirmed(Seq seq, WallTime now);
    void unroutable(Seq seq, const transport::Outcome &outcome, WallTime now);
    void refused(Seq seq, const transport::Outcome &outcome, Fault fault, std::size_t events, WallTime now);
    void unfit(Seq seq, const transport::Outcome &outcome, std::size_t events, WallTime now);
    Fault classify_failure(const transport::Outcome &outcome, std::span<const Seq> message, WallTime now);
    void split(Seq seq, std::size_t events);

    const FlowConfig &config_;
    LanePlace &place_;
    stats::LaneCounts &counts_;
    Report report_;
    OtherLanesFail other_lanes_fail_;
    Claims claims_;
    Parking parking_;
    std::set<log::EventId> reopeners_; // undelivered events whose refusal has reopened a circuit
    std::vector<log::EventId> skipped_;
    std::string last_refusal_;
    bool has_probe_ = false;
    std::optional<log::EventId> delivered_probe_;
};

} // namespace outbox::relay
