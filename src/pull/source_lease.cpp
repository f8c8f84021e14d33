#include "pull/source_lease.hpp"

namespace outbox::pull {

namespace {

using Clock = std::chrono::steady_clock;

// A renewal also finds out whether the lease is lost, which a standby notices within a second.
constexpr std::chrono::seconds renewal_interval{1};
// The last statement of a transaction keeps its snapshot until the next one starts. This one takes none.
constexpr const char *renewal = "SHOW transaction_isolation";

} // namespace

bool SourceLease::hold(const std::string &table_oid)
{
    if (held_ == table_oid) {
        if (Clock::now() - renewed_at_ >= renewal_interval) {
            session_.exchange({{renewal}});
            renewed_at_ = Clock::now();
        }
        return true;
    }
    if (!held_.empty()) // the table was replaced
        release();
    const auto take_result = [&](const SourceSession::Row &row) { held_ = row.at(0) == "t" ? table_oid : ""; };
    // The first number spells "obox".
    session_.begin(
        {{"SELECT pg_try_advisory_xact_lock(1868722040, $1::oid::int)", {table_oid}, take_result}, {renewal}});
    renewed_at_ = Clock::now();
    if (held_.empty())
        release();
    return !held_.empty();
}

void SourceLease::release()
{
    held_.clear();
    session_.exchange({{"ROLLBACK"}});
}

} // namespace outbox::pull
