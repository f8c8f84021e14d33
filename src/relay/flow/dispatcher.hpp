// Turns claims into messages, decides when they may go out, and hands their outcomes to the ledger. Plain C++; it reads
// no clock.
#pragma once

#include "relay/flow/intake.hpp"
#include "relay/flow/ledger.hpp"
#include "relay/flow/rate_limit.hpp"
#include "relay/flow/runs.hpp"

namespace outbox::relay {

enum class WaitReason : std::uint8_t {
    events,    // no message is ready
    publisher, // for outcomes, or for room in the connection
    rate,      // max_rate
};

class Dispatcher final : public Intake {
  public:
    Dispatcher(const FlowConfig &config, Ledger &ledger, transport::Publisher &publisher, stats::LaneCounts &counts)
        : config_(config), ledger_(ledger), claims_(ledger.claims()), publisher_(publisher), counts_(counts),
          batches_(config.batch), runs_(config, ledger, publisher), rate_(config.max_rate),
          window_(config.max_in_flight)
    {
    }

    Claim make_claim(const log::EventView &event, Time now) const override;
    void add(Claim claim, WallTime now) override;
    // Takes the result of the transform for a pending claim.
    void set_body(Seq seq, std::string result);
    // Publishes as much as is allowed.
    WaitReason step(const Now &now);
    void take_outcomes(WallTime now);
    // Allows one message in flight, and one more per confirm. This limits duplicates if a failure recurs.
    void slow_start() { window_ = 1; }

    // When step() can go on without any I/O; Time::max(): never.
    Time next_deadline(WaitReason reason) const;
    std::size_t in_flight() const { return in_flight_; }
    bool probing() const { return probe_.has_value(); }

  private:
    // A message of several events. A single event is sent from its claim, without a copy.
    struct Batch {
        std::vector<Seq> claims;
        transport::Message message;
    };

    bool batching() const { return config_.options.body == Body::batch; }
    void isolate_if_suspect(Claim &claim) const;
    bool has_room();
    bool message_due(Time now);
    bool expect(Seq seq, Seq before);
    bool admit(Seq seq, WallTime now);
    void select(const Now &now);
    bool send(const Now &now);
    bool send_run(const Now &now);
    void take_run_outcome(const transport::Outcome &outcome, std::span<const Seq> run, WallTime now);
    void grow_window(const std::string &route);
    void take_outcome(const transport::Outcome &outcome, WallTime now);

    const FlowConfig &config_;
    Ledger &ledger_;
    Claims &claims_;
    transport::Publisher &publisher_;
    stats::LaneCounts &counts_;
    Batches batches_;
    Runs runs_;
    RateLimit rate_;
    std::size_t window_;
    std::size_t confirms_ = 0; // since the window last grew
    std::size_t in_flight_ = 0;
    bool isolating_ = false;                      // a suspect is in flight, or is next
    std::optional<Seq> probe_;                    // in flight on a full route
    std::vector<Seq> selected_;                   // the events of the next message; the first is its token
    std::unordered_map<Seq, Batch> sent_batches_; // in flight
};

} // namespace outbox::relay
