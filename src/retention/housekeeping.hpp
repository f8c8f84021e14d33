// What the keeper does so that the log stays small (C++ regime): the ring turns, full slices are truncated, and what
// has a retention of its own is removed when that is over.
#pragma once

#include <chrono>
#include <map>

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
    void truncate();
    void truncate(int slice);
    void archive();
    void forget_emitted();
    static void discard_dead();

    Clock::time_point kept_at_{};
    Clock::time_point warn_after_{};          // of a ring without a free slice
    std::map<int, Clock::time_point> locked_; // slices that somebody holds a lock on: when they are tried again
    bool emitted_due_ = false;                // event ids of truncated events are still known
};

} // namespace outbox::relay
