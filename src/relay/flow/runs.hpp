// Chooses the runs of a lane. A run is several consecutive events of one ordering key and one route, which go out
// together although the order is strict. Plain C++.
//
// A run begins only behind a confirmed event of its key, so the keys of a route that does not work stay at one message
// each. All runs together get half of the window, so runs that are stuck cannot keep other keys from sending.
#pragma once

#include "relay/flow/ledger.hpp"

namespace outbox::relay {

class Runs {
  public:
    // Starting a run can cost a round trip of its own, so a shorter one gains nothing.
    static constexpr std::size_t shortest = 4;
    // Redis serves no other client while it executes a run. This keeps that to some milliseconds.
    static constexpr std::size_t longest = 1000;

    Runs(const FlowConfig &config, Ledger &ledger, transport::Publisher &publisher)
        : config_(config), ledger_(ledger), claims_(ledger.claims()), publisher_(publisher)
    {
    }

    struct Size {
        std::size_t messages = 0;
        std::size_t bytes = 0;
    };

    // Publishes the run that begins with this ready claim, if there is one and the protocol has runs.
    std::optional<Size> send(Seq first, std::size_t window, std::size_t in_flight);
    // The claims that an outcome is for, until the next call. Empty: its token is not that of a run.
    std::span<const Seq> take(const transport::Outcome &outcome);

  private:
    struct Rest {
        Seq first;
        std::size_t messages;
    };

    Size room(std::size_t window, std::size_t in_flight) const;
    Size measure(Seq first, Size room) const;
    bool may_join(Seq seq, const transport::Message &first) const;

    const FlowConfig &config_;
    const Ledger &ledger_;
    Claims &claims_;
    transport::Publisher &publisher_;
    std::unordered_map<transport::Token, Rest> unanswered_;
    Size used_;                                        // by all of them
    std::vector<const transport::Message *> messages_; // these two only spare allocations
    std::vector<Seq> answered_;
};

} // namespace outbox::relay
