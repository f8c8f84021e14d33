// After a run has failed, a publisher takes none for a while. The lane then sends single messages, whose outcomes say
// which event or route is at fault.
#pragma once

#include "transport/publisher.hpp"

namespace outbox::transport {

class RunPause {
  public:
    // A lasting cause, such as a missing permission, then costs little time.
    static constexpr std::chrono::seconds duration{10};

    void begin(const std::string &cause)
    {
        end_ = Clock::now() + duration;
        warning_ = "busy ordering keys are sent one event at a time: " + cause;
    }

    // Empty unless the pause is on.
    const std::string &warning()
    {
        if (!warning_.empty() && Clock::now() >= end_)
            warning_.clear();
        return warning_;
    }

    bool is_on() { return !warning().empty(); }

  private:
    Clock::time_point end_;
    std::string warning_;
};

} // namespace outbox::transport
