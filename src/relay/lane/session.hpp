// One connection's life: publishes the log from a position on, settles what the broker confirms, and records
// progress. Whatever ends it, position() says where the next one goes on; nothing of the claims is kept.
#pragma once

#include "log/window.hpp"
#include "relay/flow/batches.hpp"
#include "relay/flow/claims.hpp"
#include "relay/lane/lane_config.hpp"
#include "relay/lane/lane_display.hpp"
#include "relay/lane/lane_place.hpp"
#include "relay/flow/pace.hpp"
#include "relay/flow/parking.hpp"
#include "relay/flow/poll_interval.hpp"
#include "relay/flow/rate_limit.hpp"
#include "destination/send_watch.hpp"
#include "worker/server_log.hpp"
#include "worker/wait_set.hpp"
#include "transport/amqp/amqp_publisher.hpp"

#include <cstdint>
#include <optional>
#include <set>
#include <stdexcept>
#include <string>
#include <unordered_map>
#include <vector>

namespace outbox::relay {

// A session cannot begin while somebody's transaction is changing the relay's parked events.
class Busy : public std::runtime_error {
  public:
    using std::runtime_error::runtime_error;
};

inline constexpr const char *parked_are_locked =
    "the parked events are being changed in a transaction that has not ended";

class Session {
  public:
    enum class End {
        stopped,      // the worker was asked to stop
        reconfigured, // options or settings changed
        reclaimed,    // outbox.reclaim() gave up the claims
        oversized,    // over worker_memory_limit: the worker is to be replaced
    };

    // The publisher is connected, and outlives the session.
    // changes is what config_changes() was before config was read.
    Session(const LaneIdentity &identity, int slot, const LaneConfig &config, std::uint32_t changes,
            transport::AmqpPublisher &publisher, LanePlace &place, LaneDisplay &display);
    // Takes the session's position over into the place.
    ~Session();

    Session(const Session &) = delete;
    Session &operator=(const Session &) = delete;

    // Relays until something ends it. Throws transport::Error, pg::Error, Gone, Dismissed, Busy, OptionError,
    // std::runtime_error. Unless the connection is lost or the claims are given up, it waits for the last confirms
    // first.
    End run();

  private:
    using Time = transport::Clock::time_point;

    End relay();
    std::optional<End> end_requested();
    void take_outcomes();
    void take_outcome(const transport::Outcome &outcome);
    void take_confirm(Seq seq);
    void settle(Seq seq);
    void check_confirm_timeout();
    bool changes_due() const;
    std::chrono::milliseconds record_interval() const;
    bool is_drained() const;
    bool record_progress();
    void record_progress_if_due();
    void finish();
    void wait();
    long wait_limit() const;
    void update_place();
    std::vector<log::EventId> in_doubt() const;

    // What outbox.stats() has of it (session_display.cpp).
    void show();
    bool stands_still();
    void show_state();
    std::string fullest_queue() const;
    std::string detail() const;

    // What goes out next (session_publishing.cpp).
    void publish_what_is_allowed();
    bool is_throttled();
    std::optional<Seq> next_claim();
    bool try_routes_again();
    bool must_wait(const Claim &claim);
    void mark_overtaken(Seq seq);
    bool publish_next();

    // Reading the log (session_reading.cpp).
    bool has_room() const;
    bool may_read() const;
    bool read_more();
    void pass_over(const Tally &filtered);
    void add_read(std::vector<Claim> batch);
    Claim make_claim(const log::EventView &event) const;

    // Messages of several events (session_batch.cpp).
    struct SentBatch {
        std::vector<Seq> claims; // in the order of the message
        transport::Message message;
    };
    bool publish_next_batch();
    void publish_alone(Seq seq);
    bool expect(Seq seq, Seq before);
    std::vector<Seq> fill_batch(const std::vector<Seq> &candidates);
    void publish_batch(std::vector<Seq> claims);
    void take_batch_outcome(const transport::Outcome &outcome);
    void take_batch_refusal(const std::vector<Seq> &claims);
    void split(const std::vector<Seq> &claims);

    // Events that do not get through (session_parking.cpp).
    bool refresh_parking();
    bool is_held(const Claim &claim) const;
    bool given_up(const Claim &claim) const;
    bool refused_lately(const Claim &claim) const { return refused_routes_.contains(claim.message.routing_key); }
    Parking::Event event_of(Seq seq);
    LogScope log_about(Seq seq) const;
    void take_return(Seq seq, const transport::Outcome &outcome);
    void take_refusal(Seq seq);
    std::string refusal_of(Seq seq) const;
    void hold(const std::string &what, const std::string &error);
    void take_unfit(Seq seq, const std::string &reason);
    void take_unfit(Seq seq, const transport::Outcome &outcome);
    void hold_back(Seq seq);
    void hand_over();
    void set_aside(Seq seq);
    bool may_load() const;
    bool load_due();
    void add_loaded(const std::vector<log::EventId> &ids, std::vector<Claim> batch, std::optional<log::EventId> last);
    void expire_unroutable();
    std::string parking_detail() const;
    Time next_load() const;

    const LaneIdentity &identity_;
    int slot_;
    LaneConfig config_;
    LanePlace &place_;
    LaneDisplay &display_;

    transport::AmqpPublisher &publisher_;
    SendWatch watch_{publisher_};
    WaitSet wait_set_;
    log::WindowReader reader_;
    Claims claims_;
    Batches batches_;
    std::unordered_map<transport::Token, SentBatch> sent_; // in flight; their messages must stay where they are
    transport::Token last_batch_ = 0;
    Parking parking_;
    std::vector<log::EventId> skipped_; // by outbox.skip(). Ascending
    Pace pace_;
    RateLimit rate_;
    DepthGate depth_gate_;
    PollInterval poll_;

    bool all_read_ = false; // the log had nothing more when it was last read
    Time read_at_{};
    Time recorded_at_{};
    std::int64_t settled_recorded_;
    std::int64_t work_shown_ = 0;  // what has moved so far, as a count
    bool hungry_ = false;          // more could be published than there is
    bool reading_on_ = false;      // the next chunk is due at once
    bool throttled_ = false;       // max_rate holds back what is ready
    bool alone_ = false;           // what is in flight is to stay alone, or what is next
    bool parking_changed_ = false; // by somebody else
    bool parked_locked_ = false;   // by somebody who has not ended his transaction
    Time refresh_at_{};            // when that is to be read
    Time load_after_{};
    Time expire_at_{};
    std::string held_reason_;              // of the refusals that hold the lane
    std::set<std::string> refused_routes_; // routing keys of what was refused since the last confirm
    bool retries_pass_ = false;            // the last parked event that was tried again got through
    std::uint32_t reclaims_seen_;
    std::uint32_t changes_seen_;
};

} // namespace outbox::relay
