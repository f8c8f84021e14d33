// Passes the claims of a broker relay through its transform, before the dispatcher sees them. Plain C++.
//
// The events behind the first of a key are transformed with it, so that a busy key needs few transactions. Their skip
// or failure takes effect only when they are first, which keeps the order of a key among the parked events.
#pragma once

#include "relay/flow/dispatcher.hpp"
#include "relay/flow/slow_turns.hpp"
#include "relay/message/transform.hpp"

namespace outbox::relay {

class TransformStage {
  public:
    TransformStage(const FlowConfig &config, Ledger &ledger, Dispatcher &dispatcher, std::string destination)
        : config_(config), ledger_(ledger), claims_(ledger.claims()), dispatcher_(dispatcher),
          destination_(std::move(destination))
    {
    }

    bool has_work() const { return !claims_.untransformed().empty(); }
    // The claims must not change between these two. Without `ahead`, only the first event of a key is transformed.
    std::vector<TransformCall> next_calls(bool ahead, WallTime now);
    void apply(TransformResults results, WallTime now);

  private:
    void select(bool with_retries, bool ahead);
    void select_key(Seq first, bool ahead);
    void settle_decided(WallTime now);

    const FlowConfig &config_;
    Ledger &ledger_;
    Claims &claims_;
    Dispatcher &dispatcher_;
    std::string destination_;
    bool with_retries_ = false; // in the last run
    SlowTurns turns_;
    WallTime selected_at_{};
    std::vector<Seq> selected_;
    std::map<Seq, TransformFailure> failures_; // of the claims that have failed
};

} // namespace outbox::relay
