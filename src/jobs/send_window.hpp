// Limits the unsettled events of a job to about one second of its receiver's work, because live events queue behind
// them. The window grows while chunks settle within that second, and shrinks otherwise. Plain C++.
#pragma once

#include "log/event.hpp"

#include <algorithm>
#include <chrono>
#include <deque>

namespace outbox::jobs {

class SendWindow {
  public:
    using Time = std::chrono::steady_clock::time_point;

    struct Chunk {
        std::uint64_t xid;
        log::EventId last;
        int events;
        Time sent_at;
    };

    // Continues the window of an earlier worker: nothing is allowed until the last event that it wrote is settled.
    void resume(int size, std::uint64_t xid, log::EventId last, Time now)
    {
        size_ = std::clamp(size, smallest, largest);
        add({xid, last, size_ / 2, now});
        is_resuming_ = true;
    }
    int size() const { return size_; }

    // The receiver is waiting for a worker slot, which says nothing about its speed.
    void restart_clock(Time now)
    {
        for (Chunk &chunk : chunks_)
            chunk.sent_at = now;
    }

    void add(const Chunk &chunk)
    {
        chunks_.push_back(chunk);
        unsettled_ += chunk.events;
    }

    template <typename F>
    void settle(Time now, F &&is_settled)
    {
        for (; !chunks_.empty() && is_settled(chunks_.front()); chunks_.pop_front()) {
            const int events = chunks_.front().events;
            unsettled_ -= events;
            is_resuming_ = false;
            size_ = std::clamp(size_ + (is_late(now) ? -events / 2 : 2 * events), smallest, largest);
        }
    }

    // How many events the next chunk may have, if the receiver has this much room.
    int allowance(Time now, int room) const
    {
        return is_resuming_ || is_late(now) || unsettled_ >= size_ ? 0 : std::clamp(room - unsettled_, 0, size_ / 2);
    }

    bool is_late(Time now) const { return !chunks_.empty() && now - chunks_.front().sent_at > std::chrono::seconds(1); }

  private:
    // Two chunks of the smallest size, so that one can be written while the other is delivered.
    static constexpr int smallest = 32;
    // It bounds the delay of live events if a fast receiver suddenly slows down.
    static constexpr int largest = 20'000;

    std::deque<Chunk> chunks_;
    int unsettled_ = 0;
    int size_ = smallest;
    bool is_resuming_ = false;
};

} // namespace outbox::jobs
