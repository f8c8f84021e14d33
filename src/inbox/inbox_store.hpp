// An inbox's rows in outbox.inbox_seen and outbox.inbox_parked. C++ regime, inside a transaction.
//
// Of the parked events of a key, only the oldest has a next_attempt_at.
#pragma once

#include "base/try_order.hpp"
#include "inbox/decoder.hpp"
#include "relay/flow/parking.hpp"

namespace outbox::inbox {

struct Blame {
    Fault fault = Fault::event;
    bool has_extra_try = false;
};

class InboxStore {
  public:
    struct Known {
        bool seen;
        bool key_is_held; // by a parked event
    };
    struct Parked {
        std::int64_t row;
        InboxItem item;
        pg::Time due_at;
        pg::Time first_failed_at; // no later than that; Time{} if it is untried
    };

    InboxStore(int inbox_id, const relay::ParkingRules &rules)
        : inbox_(inbox_id), limit_(rules.attempt_limit()), dead_blocks_(rules.dead_blocks)
    {
    }

    std::vector<Known> look_up(std::span<const InboxItem> items) const;
    void mark_seen(const std::vector<std::string_view> &ids) const;

    // Stores the item behind the others of its key, and charges its failure if it has one. Returns whether it is dead.
    bool park(const InboxItem &item) const;
    std::optional<Parked> next_due(const TryOrder::Search &search) const;
    // nullopt: no later attempt is scheduled.
    std::optional<pg::Time> next_attempt_after(pg::Time now) const;
    void remove(const Parked &parked) const;
    // Schedules the next attempt, or dead-letters the event. Returns whether it is dead.
    bool charge(std::int64_t row, KeyHash key_hash, const relay::HandlerFailure &failure, Blame blame = {}) const;
    // Restores the schedule after a user has resent or discarded events.
    void reschedule() const;
    std::size_t count_parked() const;
    // Whether a scheduled event has not been attempted yet.
    bool awaits_first_attempt() const;
    bool awaits_retry() const;

    // Deletes a page of expired IDs. True: there may be more.
    bool expire_seen(int seconds) const;
    void expire_dead(int seconds) const;

  private:
    void schedule_head(KeyHash key_hash) const;

    int inbox_;
    AttemptLimit limit_;
    bool dead_blocks_;
};

} // namespace outbox::inbox
