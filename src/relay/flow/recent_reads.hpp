// What a lane has read of the log lately, so that SQL can say which events it has claimed, since when, and how often.
// Plain data of a fixed size: it lies in shared memory (claim_board.hpp). Plain C++.
//
// A lane reads up to a thousand events at a time, so a read is kept and not a claim: a range of ids, and the snapshot
// it was made in. An event whose transaction committed later is not part of it, though its id may lie in the range.
// When all places are taken, every two neighbours become one: what was read long ago is known less exactly.
#pragma once

#include "log/read/position.hpp"

#include <array>
#include <cstdint>
#include <optional>

namespace outbox::relay {

class RecentReads {
  public:
    struct Claim {
        std::int64_t since;
        int times; // claimed so far, this time included
    };

    // The lane has read the events from first to last that are visible in the snapshot. again: they were claimed
    // before, by a session that has ended; those come first.
    void add(log::EventId first, log::EventId last, const log::Snapshot &visible, std::int64_t now, bool again);
    // Its session has ended: nothing is claimed.
    void give_up();

    // Of an event that the lane has yet to settle; nullopt: it is not claimed.
    std::optional<Claim> claim_of(log::EventId id, std::uint64_t xid) const;

  private:
    static constexpr std::size_t most_reads = 64;
    // Of more transactions that were running, the youngest count as committed: that is soon true, or was.
    static constexpr std::size_t most_running = 32;

    struct Read {
        log::EventId first;
        log::EventId last;
        std::int64_t at;
        std::uint64_t xmax;
        std::array<std::uint64_t, most_running> running; // ascending
        std::uint32_t running_count;
        std::int32_t times;
        bool given_up;

        bool covers(log::EventId id, std::uint64_t xid) const;
    };

    int times_of(log::EventId first, log::EventId last) const;
    void join_neighbours(std::int64_t now);

    std::array<Read, most_reads> reads_; // in the order of time: those given up come first
    std::uint32_t count_;
};

} // namespace outbox::relay
