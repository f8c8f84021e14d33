// A relay as a query sees it: what SQL functions that are asked about one event after the other look up once, and keep
// for the life of that query (C++ regime).
#pragma once

#include "log/read/settled_times.hpp"
#include "pg/postgres.hpp"
#include "relay/message/filter.hpp"
#include "relay/flow/recent_reads.hpp"

#include <map>
#include <memory>

namespace outbox::relay {

class RelayView {
  public:
    // Of a relay that does not exist, no event is its own.
    explicit RelayView(int relay_id);

    int relay_id() const { return relay_id_; }
    // Every event is the first lane's: that needs no look at the event.
    bool takes_all() const { return lanes_ == 1 && filter_.empty(); }
    // -1: none, for the filter leaves it out.
    int lane_of(const log::EventView &event) const;

    // It was there when the relay was made, and the relay began behind it.
    bool began_behind(log::EventId id, std::uint64_t xid) const { return start_.has_settled(id, xid); }
    bool has_settled(int lane, log::EventId id, std::uint64_t xid);
    std::optional<RecentReads::Claim> claim_of(int lane, log::EventId id, std::uint64_t xid);
    // When it was settled (TimestampTz); nullopt: that is not on record, or not any more.
    std::optional<std::int64_t> settled_at(int lane, log::EventId id, std::uint64_t xid);

  private:
    struct Lane {
        log::Position position;
        std::unique_ptr<RecentReads> reads;
        log::SettledTimes settled_times;
    };
    Lane &lane(int number);

    int relay_id_;
    int lanes_ = 0;
    Filter filter_;
    log::Position start_;
    std::map<int, Lane> known_;
};

// The relay as the query sees it that calls this function for its rows.
RelayView &view_of(FunctionCallInfo fcinfo, int relay_id);

} // namespace outbox::relay
