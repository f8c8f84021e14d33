// What a lane shows of itself: its entry for outbox.stats(), its line in pg_stat_activity, and the server's log.
#pragma once

#include "relay/lane/lane_config.hpp"
#include "worker/waits.hpp"
#include "stats/lane_stats.hpp"
#include "transport/publisher.hpp"

#include <string>

namespace outbox::relay {

// A moment of this process as SQL has it (TimestampTz).
std::int64_t timestamp_of(std::chrono::steady_clock::time_point time);

class LaneDisplay {
  public:
    // Takes over the entry that an earlier worker of the lane left, counts and all.
    LaneDisplay(int slot, const LaneIdentity &identity);
    LaneDisplay(const LaneDisplay &) = delete;
    LaneDisplay &operator=(const LaneDisplay &) = delete;

    stats::LaneStats &counts() { return stats_; }
    const std::string &name() const { return name_; }

    // Includes show(); since when is of the state.
    void enter(stats::LaneState state, const std::string &detail = {});
    // Keeps the error for outbox.stats(), and writes it to the log unless that was done in the last minute. A failed
    // event has a topic, for which stats::admits_event_warning() decides instead.
    void error(const std::string &message, const std::string &hint = {}, const std::string &topic = {});
    void count_sender_failure(const std::string &cause);
    void broker(const std::string &redacted_url);
    // What a session waits for in the state that it has shown.
    Wait awaits() const;

    // Of the connection that the lane has from now on: whether it holds the lease.
    void lease(bool held) { holds_lease_ = held; }
    // How long ago a connection of this lane was last seen to hold the lease; nullopt: never since the server started.
    std::optional<std::chrono::nanoseconds> lease_age() const;
    // What the connection knows of the broker's settings, and of the queues that the relay watches.
    void publisher(const transport::Status &status);
    // The lane does not stand still: something moved, or it has to wait. To be said once a second.
    // `grace`: the next step may take this long.
    void moved(std::chrono::milliseconds grace = {});
    // Brings the entry up to date.
    void show();

  private:
    int slot_;
    std::string name_; // "relay default/0"
    bool holds_lease_ = false;
    stats::LaneStats stats_{};
    stats::LaneStats::Time memory_read_at_{};
};

} // namespace outbox::relay
