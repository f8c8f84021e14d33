// A webhook and its deliveries, as the worker holds them in memory. Plain C++.
#pragma once

#include "base/probe_hints.hpp"
#include "base/retry_pace.hpp"
#include "relay/flow/intake.hpp"
#include "relay/flow/rate_limit.hpp"
#include "relay/message/transform.hpp"
#include "relay/webhook/access_token.hpp"
#include "relay/webhook/mirror.hpp"

#include <list>
#include <unordered_set>

namespace outbox::webhook {

using relay::Now;
using relay::WallTime;
using Try = FailurePolicy::Try;
using WebhookId = std::int64_t; // from the clock of event ids: the webhook receives later events

inline constexpr const char *ping_type = "outbox.webhook.ping";
inline constexpr const char *disabled_type = "outbox.webhook.disabled";

// A ping whose request has no body needs no transform, which was written for rows and would probably skip it.
inline bool transforms_pings(const Options &options)
{
    return options.has_transform() &&
           transport::has_body(options.requests.find({.event_type = ping_type}, false).method);
}

// The deliveries of an event share one per body format.
struct Content {
    std::string message_id;
    std::string event_type;
    std::string content_type;
    std::string body;
    std::optional<std::int64_t> job{};     // the backfill or replay
    std::optional<std::string> event_id{}; // if message_id is derived from it
};

struct Delivery {
    WebhookId webhook = 0;
    std::int64_t id = 0;  // increases per webhook
    std::int64_t key = 0; // an unordered event has a key to itself
    std::shared_ptr<const Content> content;
    std::int64_t event = 0;                       // its ID in the log; 0 for a stored row that has only its body
    std::optional<std::int64_t> page{};           // of the webhook's list, while the ID stands for the delivery there
    std::string context{};                        // event_context.hpp
    std::shared_ptr<const MirrorChange> change{}; // null unless the webhook is a mirror
    int attempts = 0;
    WallTime next_attempt{};
    WallTime first_failed_at{};
    WallTime queued_at{};     // WallTime{}: when it is stored
    std::int64_t made_by = 0; // the version of the transform whose result the body is
    int part = 0;             // its place among the transform's results
    bool has_next_part = false;
    bool awaits_transform = false; // the body is the envelope, and the following IDs are reserved for the results
    bool late = false;             // it was resent, so a later event of its key may have arrived
    bool dead = false;
    bool skipped = false; // of one that is added as dead
    bool stored = false;  // it has a row in outbox.webhook_delivery
    bool listed = false;  // a checkpoint has written its ID to its page
    bool in_flight = false;
    // The following are not stored.
    Origin origin{};
    bool only_to_transform = false; // its results go back to the table, which decides what they replace
    bool was_unauthorized = false;
    std::uint16_t batch_limit = UINT16_MAX; // lower after it was in a batch that failed
    std::shared_ptr<const Route> route{};   // null until it is needed

    // Any other body is made from the event each time, with the options of that time.
    bool must_keep_body() const { return event == 0 || made_by != 0; }
    bool is_unrecorded() const { return !stored && !listed; }
    bool has_effect(Effect effect) const { return change && change->effect == effect; }
};

using Position = std::list<Delivery>::iterator;

// A row of outbox.webhook. Only users change it.
struct Config {
    WebhookId id = 0;
    std::string name; // in the database's encoding
    std::string url;
    Options options;
    std::string secret;  // as the receiver knows it
    std::string key;     // of Standard Webhooks
    std::string old_key; // also signs, until
    WallTime old_key_until{};
    bool paused = false;
    std::shared_ptr<const Credentials> credentials{};
    std::int64_t usual_max_rows = 100'000; // no column; only tests change it
};

// A row of outbox.webhook_state. Only the worker changes it. WallTime{} is null. The row counts the deliveries in
// memory that have no row of their own as deferred, because that is what they are after a crash.
struct State {
    std::int64_t last_id = 0;
    std::int64_t backlog = 0; // pending deliveries, in memory or in the table
    std::int64_t dead = 0;
    std::int64_t delivered = 0;
    std::int64_t failed = 0;
    std::int64_t dropped = 0;
    WallTime failing_since{};
    WallTime disabled_at{};
    WallTime not_before{};
    WallTime outage_since{};            // when a second key failed, without a success since the first
    std::int64_t filtered = 0;          // skipped by the transform
    std::int64_t deferred = 0;          // events in the list that are no deliveries yet
    std::int64_t next_page = 0;         // of the list; not a column
    std::vector<std::int64_t> policy{}; // as it was loaded; Endpoint::policy is the current one
    WallTime held_at{};                 // when it met an event that its options withhold
};

// What the option log_requests keeps.
struct LoggedRequest {
    std::string headers; // a JSON object
    std::string body;    // its start
};

struct Attempt {
    std::string message_id;
    std::string event_type;
    WallTime at;
    bool succeeded = false;
    transport::HttpResponse response;
    std::optional<LoggedRequest> request;
    std::optional<relay::TransformFailure::Kind> transform_failure{}; // no request was made
    bool predates_repair = false;                                     // see Scheduler::note_repair()
};

struct Tokens {
    std::shared_ptr<AccessToken> current{};
    bool follows_refusal = false; // the previous token got a 401, and no request has succeeded with this one
    WallTime failing_since{};     // of the token server, which is no outage of the receiver
    TokenClient client{};
    std::shared_ptr<AccessToken> set_aside{}; // by a reload; it serves again if the token server is unavailable
};

// What tells a receiver that sheds load from an event that it cannot handle (retry_policy.cpp).
struct Overload {
    WallTime accepted_at{};
    WallTime refused_at{};           // with status 503
    std::int64_t refused = 0;        // the ID of that delivery
    WallTime shared_at{};            // when two different ones were refused
    std::chrono::microseconds gap{}; // between two requests
};

// The search for untried keys, which may overtake those that have been due for longer (Scheduler::await_table()).
struct Search {
    static constexpr int depth = 500; // due keys that it reads at each end of the backlog

    Try load = Try::retry; // what the pending or last load asks for: the newest untried keys, or the longest due
    bool may_find = true;
    bool is_owed_load = false; // it has had only probes since the last load of the longest due
    WallTime began_at{};
    WallTime rests_until{};         // after it has found nothing
    WallTime::duration time_lost{}; // to failures, since the untried keys last had their turn
    WallTime turn_until{};
    std::vector<std::int64_t> promising{}; // keys, with the newest last. They may have been tried since
};

// The newest rows, except those of a tenant and type that keeps failing. The search takes them first, or they would
// wait behind all the due rows of that tenant. This only orders the loads, so a mistake loses no event.
class Bystanders {
  public:
    void got_row(const Delivery &delivery)
    {
        if (failures_.empty() || failures_[group_of(delivery)] == most_failures)
            return;
        if (rows_.size() == Search::depth)
            rows_.erase(rows_.begin());
        rows_.push_back({delivery.key, group_of(delivery)});
    }
    void succeeded(const Delivery &delivery)
    {
        if (!failures_.empty())
            failures_[group_of(delivery)] = 0;
        if (const auto row = std::ranges::find(rows_, delivery.key, &Row::key); row != rows_.end())
            rows_.erase(row);
    }
    void failed(const Delivery &delivery)
    {
        failures_.resize(groups);
        const std::size_t group = group_of(delivery);
        if (failures_[group] < most_failures && ++failures_[group] == most_failures)
            std::erase_if(rows_, [&](const Row &each) { return each.group == group; });
    }
    // These and the promising ones, with the most urgent last.
    std::vector<std::int64_t> keys_before(const std::vector<std::int64_t> &promising) const
    {
        std::vector<std::int64_t> keys;
        std::ranges::transform(rows_, std::back_inserter(keys), &Row::key);
        keys.insert(keys.end(), promising.begin(), promising.end());
        return keys;
    }

  private:
    struct Row {
        std::int64_t key;
        std::size_t group;
    };
    static constexpr std::size_t groups = 1024;
    static constexpr int most_failures = 3;
    static std::size_t group_of(const Delivery &each) { return (each.origin.tenant + each.origin.type) % groups; }

    std::vector<std::uint8_t> failures_; // in a row, of each group; empty until the first
    std::vector<Row> rows_;
};

// How far an endpoint at its limit of rows has read its list in search of probes (scheduler_deferral.cpp).
struct Scan {
    std::vector<bool> keys = std::vector<bool>(1 << 22); // a Bloom filter of all that it has read
    std::int64_t page = 0;
    std::int64_t event = 0; // the last that it has read and left in that page
    WallTime next_at{};
    bool is_reading = false;
};

struct Endpoint {
    Config config;
    State state;
    std::list<Delivery> queue;                  // of each key, the oldest part of its backlog
    std::unordered_set<std::int64_t> busy_keys; // with a request in flight
    int requests = 0;                           // in flight
    int truncations = 0;                        // in the queue of a mirror
    int window = 1;                             // of concurrent requests
    int failures = 0;                           // in a row
    int probe_size = 1;                         // deliveries to load while it is failing
    FailurePolicy policy;
    ProbeHints hints;
    Search search;
    Bystanders bystanders;
    RetryPace due_pace;        // of the loads of the keys that are due longest
    RetryPace search_pace;     // of those of the newest untried keys
    std::int64_t max_rows = 0; // as the last success has set it
    std::optional<Scan> scan;
    transport::Token newest_failed_request = 0;
    bool has_failure_notice = false; // and none of a recovery since
    relay::RateLimit rate{0};
    relay::RateLimit::Time sent_at{}; // of the last request
    Overload overload;
    Tokens tokens;
    bool is_fetching_token = false;
    std::int64_t logged_successes = 0;
    WallTime load_at{}; // when the table may have a due delivery
    WallTime wake_at{}; // its timer, if it has one
    WallTime extra_tries_until{};
    WallTime transform_hung_at{};
    bool only_transform_fails = false; // none of the failures in a row is a request's
    bool transform_was_slow = false;   // in its last run
    int ids_in_page = 0;               // state.next_page has got so many
    std::int64_t read_page = 0;        // no earlier one has a deferred event
    int in_pages = 0;                  // deliveries in the queue that have a page
    int wanted_events = 0;         // it has nothing to send, and takes so many deferred ones to look for another key
    WallTime suspect_failure_at{}; // the last that may have been its event's fault, while that is recent
    std::int64_t transform_version = 0; // for its current run of transforms
    bool ready = false;                 // these four: it is in the scheduler's list of that name
    bool at_request_limit = false;
    bool needs_refill = false;
    bool needs_deferred = false;

    bool active() const { return !config.paused && state.disabled_at == WallTime{}; }
    bool is_held() const { return state.held_at != WallTime{}; }
    bool is_sending(WallTime now) const { return active() && now >= state.not_before; }
    bool is_busy(const Delivery &delivery) const { return delivery.in_flight || busy_keys.contains(delivery.key); }
    bool needs_token(transport::Clock::time_point now) const
    {
        return config.credentials && config.credentials->auth.uses_tokens() &&
               (!tokens.current || now >= tokens.current->renew_at);
    }
    // A delivery from before the transform was removed is sent as it is.
    bool must_transform(const Delivery &delivery) const
    {
        return delivery.awaits_transform && config.options.has_transform();
    }
    void note_table_change()
    {
        load_at = {};
        search.may_find = true;
    }
    void close_page()
    {
        ++state.next_page;
        ids_in_page = 0;
    }
    bool is_at_max_rows() const { return state.backlog >= std::max(max_rows, config.usual_max_rows); }
    std::vector<std::int64_t> preferred_keys() const { return bystanders.keys_before(search.promising); }
    bool all_in_memory() const { return state.backlog == std::ssize(queue); }
};

} // namespace outbox::webhook
