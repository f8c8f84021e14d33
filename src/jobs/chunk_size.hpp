// How many rows a job reads in one transaction. Plain C++.
//
// A backfill locks its rows, so the application may have to wait for a whole chunk. The size therefore follows the
// measured speed, and shrinks when a chunk meets a lock. The receiver's backlog (job_worker.cpp) and the option
// max_rate limit events, not rows, so those limits are raised by the rows that the last chunk has filtered out.
#pragma once

#include <algorithm>
#include <chrono>
#include <utility>

namespace outbox::jobs {

class ChunkSize {
  public:
    // `allowed` is the send window's allowance, and `room` is the hard limit of the receiver. A max_rate of 0 is none.
    int next(int allowed, int room, int max_rate) const
    {
        if (allowed <= 0)
            return 0;
        const int size = std::min({size_, allowed + filtered_, room});
        return max_rate > 0 ? std::min(size, max_rate / chunks_per_second + 1 + std::min(filtered_, max_rate)) : size;
    }

    // After a chunk of `size` rows. The size at most doubles, because one fast chunk may be an accident.
    void adapt(int size, int filtered, std::chrono::steady_clock::duration took)
    {
        const auto fits_in_time = static_cast<int>(size * target_time / (took + std::chrono::microseconds(1)));
        size_ = std::clamp(fits_in_time, std::min(2 * size_, smallest), std::min(2 * size_, largest));
        filtered_ = filtered;
    }

    // After a lock conflict. Smaller chunks get past the rows before a locked one. Returns false if the chunk had only
    // one row, so that nothing is left but to wait.
    bool shrink() { return std::exchange(size_, (size_ + 3) / 4) > 1; }

  private:
    // The longest that the application should wait for a row.
    static constexpr std::chrono::milliseconds target_time{50};
    // Below the smallest size, a chunk's own cost exceeds that of its rows. The largest bounds the memory for them.
    static constexpr int smallest = 16;
    static constexpr int largest = 1000;
    // Under max_rate, so that events flow evenly.
    static constexpr int chunks_per_second = 10;

    int size_ = smallest;
    int filtered_ = 0; // rows of the last chunk that made no event
};

} // namespace outbox::jobs
