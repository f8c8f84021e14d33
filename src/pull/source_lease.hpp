// The lease, which admits one puller for a table. It has a connection of its own, so that it can be renewed during any
// wait. C++ regime, outside a transaction; throws what a SourceSession and in_transaction() throw.
//
// The SQL edition grants the lease itself (sql_edition/16_lease.sql), and only to a server that has the destinations of
// the former holder.
//
// For any other table, the lease is an advisory lock. Behind a pooler, a session's lock would pass to the application,
// so the lock belongs to a transaction. That transaction has neither an ID nor a snapshot, and so does not hold back
// VACUUM. It starts again each second, because pg_repack and a pooler's PAUSE wait for its end. The lock is free in
// between, so another puller takes it only after it has seen it free for a while.
#pragma once

#include "pull/source_checks.hpp"
#include "relay/lane/lane_config.hpp"

namespace outbox::pull {

class SourceLease {
  public:
    static constexpr std::chrono::milliseconds interval{1000};

    // The identity and the shape must outlive it.
    SourceLease(const relay::LaneIdentity &identity, const Plan &plan, const TableShape &shape,
                SourceSession::Attend attend);

    // Takes or renews the lease, and passes on a change of the destinations. False: another puller has it.
    bool hold();
    // Renews the lease if this puller has it, and the time has come. Call it at least once in each interval.
    void renew();
    // Lets a standby take over immediately. It gives up within two seconds, and throws nothing for that. `seen` is that
    // of kept_rows.hpp.
    void release(std::int64_t seen);

    // Of the SQL edition's lease. It was denied if the last claim has found another holder, or was refused.
    std::string generation() const { return std::to_string(generation_); }
    const std::string &source() const { return source_; }
    bool was_denied() const { return was_denied_; }

  private:
    using Clock = std::chrono::steady_clock;

    void attend_unless_claiming();
    void try_to_hold();
    void list_destinations();
    bool claim();
    bool lock();
    bool has_stayed_free();
    bool is_locked();

    const relay::LaneIdentity &identity_;
    bool is_sql_edition_;
    const TableShape &shape_;
    SourceSession::Attend attend_;
    Clock::time_point claimed_at_{};
    SourceSession session_;
    bool is_claimed_ = false; // otherwise it is the advisory lock
    bool is_held_ = false;
    Clock::time_point renew_at_{};
    std::uint64_t generation_ = 0;
    bool was_denied_ = false;
    std::string source_; // its ID
    std::string server_; // the ID of this one
    std::string destinations_;
    bool are_destinations_sent_ = false;
    Clock::time_point list_at_{};
};

} // namespace outbox::pull
