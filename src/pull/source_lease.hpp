// The advisory lock at the source that admits one puller for a table. C++ regime; throws what a SourceSession throws.
//
// Behind a pooler, a session's lock would pass to the application. So the lock belongs to a transaction, which stays
// open on a connection of its own. That transaction has neither an ID nor a snapshot, and so does not hold back VACUUM.
#pragma once

#include "pull/source_session.hpp"

namespace outbox::pull {

class SourceLease {
  public:
    // The source ends a lease that is not renewed for 30 seconds.
    static constexpr std::chrono::seconds longest_gap{20};

    SourceLease(const SourceLogin &login, SourceSession::Attend attend) : session_(login, std::move(attend)) {}

    // Takes or renews the lease of the table with this OID. False: another puller has it.
    bool hold(const std::string &table_oid);

  private:
    void release();

    SourceSession session_;
    std::string held_; // "": none
    std::chrono::steady_clock::time_point renewed_at_;
};

} // namespace outbox::pull
