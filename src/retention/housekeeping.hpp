// What the keeper does so that the log stays small (C++ regime): the ring turns, full slices are truncated, and what
// has a retention of its own is removed when that is over.
#pragma once

#include <chrono>
#include <exception>

namespace outbox::relay {

class Housekeeping {
  public:
    // Does what is due. To be called again and again. Throws pg::Error.
    void keep();
    // Until something may be due again.
    std::chrono::milliseconds rest() const;
    // The same for a keeper that yields its process. Commits bring it back sooner.
    std::chrono::milliseconds rest_between_turns() const;

  private:
    using Clock = std::chrono::steady_clock;

    void turn();
    void release(std::exception_ptr &obstacle);
    static bool release(int slice);
    void truncate();
    void truncate(int slice);
    void archive();
    void forget_emitted();
    static void discard_dead();

    Clock::time_point kept_at_{};
    bool has_locked_slice_ = false; // another session's lock has kept a slice from being truncated
};

} // namespace outbox::relay
