// Whether a lane may publish, by how many messages the queues hold that its relay watches. Plain C++.
//
//   open      none holds more than max_depth
//   closed    one did, and one still holds more than resume_depth
#pragma once

#include "transport/queue_depth.hpp"

#include <algorithm>
#include <cstdint>
#include <vector>

namespace outbox::relay {

struct DepthLimits {
    std::uint32_t max = 0; // 0: none
    std::uint32_t resume = 0;
    bool operator==(const DepthLimits &) const = default;
};

class DepthGate {
  public:
    explicit DepthGate(const DepthLimits &limits) : limits_(limits) {}

    // A queue whose depth is not known closes nothing.
    void look_at(const std::vector<transport::QueueDepth> &depths)
    {
        const std::uint32_t limit = closed_ ? limits_.resume : limits_.max;
        closed_ = limits_.max > 0 && std::any_of(depths.begin(), depths.end(), [&](const transport::QueueDepth &depth) {
                      return depth.messages > limit;
                  });
    }
    bool closed() const { return closed_; }

  private:
    DepthLimits limits_;
    bool closed_ = false;
};

} // namespace outbox::relay
