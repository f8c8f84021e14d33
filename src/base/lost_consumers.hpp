// Tells an inbox's own lost consumers from other consumers of its queue, of which RabbitMQ reports only the sum.
//
// A quorum queue counts a consumer for as long as its node is down. So every consumer whose end the broker has not
// confirmed is lost, until a lower sum shows that it is gone. Lost consumers are discounted once the broker's heartbeat
// timeout has passed: a node that works has dropped them by then, and has put their messages back in order.
//
// It lives in shared memory, so that it outlasts the worker. Plain C++.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <optional>
#include <tuple>

namespace outbox {

class LostConsumers {
  public:
    using Time = std::chrono::steady_clock::time_point;
    enum class Verdict : std::uint8_t { subscribe, await_timeout, other_consumer };

    // Before a subscription. `queue` is a hash of its name; `sum` is missing if the broker refuses to report it.
    Verdict judge(std::uint64_t queue, std::optional<std::uint32_t> sum, Time now)
    {
        if (queue != queue_)
            *this = {};
        queue_ = queue;
        lost_ += subscribed_ ? 1 : 0;
        subscribed_ = false;
        // A quorum queue also reports 0 while its leader does not answer, so that says nothing about the lost ones.
        if (sum == 0U)
            return Verdict::subscribe;
        if (sum)
            lost_ = std::min(lost_, *sum - std::min(*sum, others_));
        if (now >= timeout_at_)
            others_ = 0;
        if (sum > lost_)
            return Verdict::other_consumer;
        return now < timeout_at_ ? Verdict::await_timeout : Verdict::subscribe;
    }

    // If the connection broke now, the broker would notice by then.
    void subscribed_until(Time timeout_at)
    {
        subscribed_ = true;
        timeout_at_ = timeout_at;
    }

    // A sum that includes the current subscription.
    void counted(std::uint32_t sum)
    {
        if (sum == 0)
            return;
        lost_ = std::min(lost_, sum - 1);
        others_ = sum - 1 - lost_;
    }

    // The broker has confirmed the end of the current subscription.
    void unsubscribed()
    {
        subscribed_ = false;
        others_ = 0;
        timeout_at_ = {};
    }

    // After a restart of the server, whose clock may have restarted too.
    void forget_time() { timeout_at_ = {}; }
    bool any() const { return lost_ > 0; }
    Time timeout_at() const { return timeout_at_; }

    // For the way to the sender and back.
    static auto members_of(auto &self)
    {
        return std::tie(self.queue_, self.timeout_at_, self.lost_, self.others_, self.subscribed_);
    }
    bool operator==(const LostConsumers &) const = default;

  private:
    std::uint64_t queue_ = 0;
    Time timeout_at_{};
    std::uint32_t lost_ = 0;
    std::uint32_t others_ = 0; // seen beside the last subscription, and presumed to stay until its timeout
    bool subscribed_ = false;
};

} // namespace outbox
