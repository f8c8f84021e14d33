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
    // Redis serves no other client while it executes a run. This keeps that to a few milliseconds.
    static constexpr std::size_t longest = 1000;

    Runs(const FlowConfig &config, const Ledger &ledger, transport::Publisher &publisher)
        : config_(config), ledger_(ledger), claims_(ledger.claims()), publisher_(publisher)
    {
    }

    // Whether a run can begin with this ready claim. It looks only at the first few claims, because a lane whose
    // publisher takes no runs asks for each message.
    bool begins_at(Seq first, std::size_t window, std::size_t in_flight);
    // The whole of that run.
    std::span<const Seq> select();
    // Publishes what select() has returned. Its first claim is its token.
    void publish();
    // The claims of the run that an outcome belongs to, which ends. Empty: the token is not that of a run.
    std::span<const Seq> finish(transport::Token token);

  private:
    struct Room {
        std::size_t messages = 0;
        std::size_t bytes = 0;
    };

    void extend(std::size_t length);
    bool may_join(Seq seq) const;

    const FlowConfig &config_;
    const Ledger &ledger_;
    const Claims &claims_;
    transport::Publisher &publisher_;
    Room room_; // for the selected run
    std::vector<Seq> selected_;
    std::size_t selected_bytes_ = 0;
    std::vector<const transport::Message *> messages_;
    std::unordered_map<Seq, Room> sent_; // by token
    Room used_;                          // by all of sent_
};

} // namespace outbox::relay
