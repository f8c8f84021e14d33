// Which queues of a lane's lease are lost: their holder was connected to a node of the broker that does not answer any
// more (transport/amqp/lease.hpp). Plain C++.
#pragma once

#include <chrono>
#include <map>
#include <set>
#include <string>

namespace outbox::relay {

class LostLeases {
  public:
    using Clock = std::chrono::steady_clock;

    // The queue did not answer just now. True: nor has it for `patience`, which is what its holder needs to notice. It
    // is one of lost() from now on, so the next try is to follow at once.
    bool silent(const std::string &queue, Clock::duration patience, Clock::time_point now)
    {
        Silence &silence = silences_.try_emplace(queue, Silence{now, now}).first->second;
        if (now - silence.seen > longest_gap)
            silence.since = now;
        silence.seen = now;
        return now - silence.since >= patience && lost_.insert(queue).second;
    }
    void answered(const std::string &queue) { silences_.erase(queue); }
    // Time passes before the next try: by then a node may be back.
    void rest() { lost_.clear(); }

    const std::set<std::string> &lost() const { return lost_; }

  private:
    static constexpr std::chrono::minutes longest_gap{1};
    struct Silence {
        Clock::time_point since;
        Clock::time_point seen;
    };

    std::map<std::string, Silence> silences_;
    std::set<std::string> lost_;
};

} // namespace outbox::relay
