// Decides which request goes out next. Endpoints take turns, and each key has one request in flight. Plain C++; it
// reads no clock.
//
// An endpoint's backlog is a list of event IDs, in pages. A delivery gets a row in the table only if it cannot leave
// in its turn: it has failed, it waits behind others in the table, or it is a transform's result. Both are written
// behind, so a delivery that succeeds before the next checkpoint is in neither. Every row is older than all events
// of its key that are only in the list, so the order survives a crash. scheduler_deferral.cpp says when an event leaves
// the list.
//
// Half of the concurrent requests are shared by all. The other half is reserved for the first request of each healthy
// endpoint, so that endpoints which hang cannot delay the others.
//
// An event for a transform is queued as its envelope. When its turn is near, the results replace it, and must be
// committed before the next dispatch(), so that every attempt sends the same bytes.
#pragma once

#include "stats/lane_counts.hpp"
#include "relay/webhook/notices.hpp"
#include "relay/webhook/transform_turns.hpp"

#include <set>
#include <span>

namespace outbox::webhook {

// Why a delivery has become dead.
struct Death {
    WebhookId webhook = 0;
    std::int64_t id = 0;
    WallTime at;
    std::string error;
    std::shared_ptr<const Content> content; // a dead letter shows what has failed
    bool skipped = false;
};

// Event IDs, by their webhook and page.
using Pages = std::map<std::pair<WebhookId, std::int64_t>, std::vector<std::int64_t>>;

struct DeleteCounts {
    int found = 0;
    int missed = 0;
};

// What the next checkpoint has to write.
struct Changes {
    std::vector<Delivery> inserted;
    std::vector<Delivery> transformed; // stored envelopes that their first result replaces
    std::vector<Delivery> updated;
    std::vector<Delivery> deleted;
    std::vector<Death> deaths; // of deliveries that are inserted or updated
    Pages appended;
    Pages removed;
    std::map<WebhookId, std::vector<std::int64_t>> lost; // IDs whose events were not found
    std::set<WebhookId> touched;
    std::map<std::pair<WebhookId, std::int64_t>, Attempt> attempts; // by their slot in the endpoint's log
    std::vector<std::pair<WebhookId, WallTime>> recovered;          // whatever first failed since that time is due now
    std::map<std::pair<WebhookId, std::string>, DeleteCounts> deletes; // by their pattern
    std::vector<WebhookId> disabled;
    std::vector<Notice> notices;
};

class Scheduler {
  public:
    // A page of this size is not stored out of line, and is about one round of requests.
    static constexpr int ids_per_page = 200;
    // A longer wait for max_rate is stored as the endpoint's backoff, so that it survives the worker.
    static constexpr std::chrono::seconds longest_unstored_wait{1};
    using Endpoints = std::unordered_map<WebhookId, Endpoint>;

    Scheduler(transport::HttpClient &http, std::size_t max_requests, stats::LaneCounts &counts)
        : http_(http), max_requests_(max_requests), counts_(counts)
    {
    }

    const Endpoints &endpoints() const { return endpoints_; }
    // Gives every delivery of the endpoint a row, so that SQL finds them all.
    void store_queue(WebhookId id);
    // These three require that all changes were taken and written, and configure() also a store_queue() before that.
    void configure(Config config, const State &state, WallTime now);
    void remove(WebhookId id);
    // `next`: when to look into the table again.
    void loaded(WebhookId id, std::vector<Delivery> deliveries, WallTime next);
    // Instead of loaded(), if the load has only changed the table.
    void load_again(WebhookId id);
    // A load has removed so many stored deliveries of a mirror, and has counted them in the stored state.
    void note_replaced(WebhookId id, std::int64_t pending, std::int64_t dead);

    // Forgets the request for this message, if one is in flight. Same requirement.
    void abandon(WebhookId id, const std::string &message_id);
    // An operator has asked for retries, which makes the stored deliveries due. A request that is in flight began
    // before the repair, so if it fails, its rows stay as they are. Requires a store_queue().
    void note_repair(WebhookId id);

    // Whether the event may be added now. Otherwise it is deferred.
    bool admit(WebhookId id, const log::EventView &event, WallTime now = {});
    // Holds the endpoint if its options withhold the event, and returns whether they do.
    bool hold_for(WebhookId id, const log::EventView &event, WallTime now);
    // A delivery with a page is a deferred event.
    void add(Delivery delivery, WallTime now);
    // Ends a deferred event or a loaded row that cannot be sent: its event is lost, or belongs to another tenant.
    void forget(Delivery delivery, bool is_lost, WallTime now);
    // How many more events the endpoint takes as deliveries.
    int room(const Endpoint &endpoint) const;
    // The next endpoint with room for deferred events. The caller adds some, and calls took_deferred(). It must not
    // call this more often than catching_up() has said before the changes are written.
    const Endpoint &next_to_catch_up();
    void took_deferred(WebhookId id, bool has_more);
    // For an endpoint at its limit of rows, instead of add(): the events that follow its scan, in the list's order.
    void scanned(WebhookId id, std::vector<Delivery> events, bool is_end, WallTime now);
    // Reports events that the caller has removed, and has counted in the endpoint's state.
    void note_dropped(WebhookId id, std::int64_t events, const char *reason, WallTime now);

    void dispatch(const Now &now);
    void take_responses(const Now &now);
    // No other method may be called between these three. The last returns whether there are new bodies to commit.
    std::vector<relay::TransformCall> begin_transforms(WallTime now);
    void note_transform_versions(const std::function<std::int64_t(const Options &)> &version_of);
    bool end_transforms(relay::TransformResults results, WallTime began, WallTime now);
    // Every pending delivery counts as recorded afterwards.
    Changes take_changes();
    // The next endpoint with room for deliveries from the table. Requires wants_load().
    const Endpoint &next_to_refill();
    int load_size(const Endpoint &endpoint) const;

    bool has_changes() const { return !changes_.touched.empty(); }
    bool wants_load() const { return !needs_refill_.empty() && bytes_ < hard_memory_limit; }
    std::size_t catching_up() const { return needs_deferred_.size(); }
    std::size_t unrecorded() const { return unrecorded_; } // in the queues
    // So much waits only to be written that no more should be added.
    bool must_write() const { return spilled_bytes_ > max_spilled_bytes; }
    std::size_t in_flight() const { return requests_.size(); }
    // It has work that waits for no timer.
    bool is_busy() const
    {
        return in_flight() > 0 || !ready_.empty() || !at_request_limit_.empty() || !needs_refill_.empty() ||
               catching_up() > 0;
    }
    WallTime next_transform() const { return transform_turns_.next_deadline(is_busy()); }
    WallTime next_deadline() const { return std::min(next_timer(), next_transform()); }

  private:
    struct Request {
        WebhookId webhook = 0; // 0 if the request was abandoned or its endpoint removed, so its response is ignored
        std::vector<Position> deliveries{};
        std::optional<LoggedRequest> logged{};
        std::shared_ptr<const AccessToken> token{};
        std::shared_ptr<const Credentials> token_for{}; // it asks for a token, and has no deliveries
        bool predates_repair = false;
    };
    // Of all deliveries in memory. Above the soft limit, an endpoint gets one delivery at a time, so that all still
    // make progress. Above the hard limit, it gets none.
    static constexpr std::size_t soft_memory_limit = 16 << 20;
    static constexpr std::size_t hard_memory_limit = 48 << 20;
    // Of deliveries that only wait for the next checkpoint. It is about one INSERT.
    static constexpr std::size_t max_spilled_bytes = 1 << 20;

    static std::size_t size_of(const Delivery &delivery);
    WallTime next_timer() const { return timers_.empty() ? WallTime::max() : timers_.begin()->first; }
    void list(Endpoint &endpoint);
    void set_timer(Endpoint &endpoint, WallTime at);
    bool may_keep_in_memory(const Endpoint &endpoint, const Delivery &delivery, WallTime now) const;
    bool shared_requests_are_taken() const { return in_flight() >= max_requests_ / 2; }
    void serve(Endpoint &endpoint, const Now &now);
    void await_table(Endpoint &endpoint, WallTime now);
    void await_shared_request(Endpoint &endpoint);
    void succeed(Endpoint &endpoint, std::span<const Position> deliveries, WallTime now);
    void note_success(Endpoint &endpoint, WallTime now);
    void fail(Endpoint &endpoint, Position position, Attempt attempt);
    // Calls `apply`, a function of retry_policy.hpp, and reports what that has changed about the endpoint.
    void note_failure(Endpoint &endpoint, const Attempt &attempt, const std::function<bool()> &apply);
    void write_behind(Delivery delivery, bool keep);
    void log_attempt(Endpoint &endpoint, Attempt attempt);
    void notify(Notice notice, WallTime now);
    Delivery &put(Endpoint &endpoint, Position before, Delivery delivery);
    Delivery take(Endpoint &endpoint, Position position);
    void spill(Delivery delivery);
    void evict(Endpoint &endpoint, std::optional<std::int64_t> key);
    void store_up_to(Endpoint &endpoint, std::int64_t id);

    // scheduler_requests.cpp
    void send(Endpoint &endpoint, Position first, const Now &now);
    void start_request(Endpoint &endpoint, transport::HttpRequest message, Request request);
    void take_token(Endpoint &endpoint, const Request &request, const transport::HttpResponse &response,
                    const Now &now);
    void conclude(Endpoint &endpoint, Request request, transport::HttpResponse response, const Now &now);
    void settle(Endpoint &endpoint, std::span<const Position> deliveries, Attempt attempt);
    void settle_items(Endpoint &endpoint, std::span<const Position> deliveries,
                      std::vector<transport::HttpResponse> items, const Attempt &whole);

    // scheduler_deferral.cpp
    std::int64_t append_to_list(Endpoint &endpoint, std::int64_t event);
    void remove_from_list(Delivery &delivery);
    static void raise_max_rows(Endpoint &endpoint);
    void look_further(Endpoint &endpoint);
    WallTime await_scan(Endpoint &endpoint, WallTime now);
    void await_deferred(Endpoint &endpoint);
    void balance_pages();

    // scheduler_transforms.cpp
    void await_transform(const Endpoint &endpoint, const Delivery &next, WallTime now);
    void select_for_transform(Endpoint &endpoint, WallTime now);
    void skip(Endpoint &endpoint, Position position, WallTime now);
    void replace(Endpoint &endpoint, Position position, std::vector<std::string> bodies);

    transport::HttpClient &http_;
    std::size_t max_requests_;
    stats::LaneCounts &counts_;
    Endpoints endpoints_;
    std::deque<WebhookId> ready_;
    std::deque<WebhookId> at_request_limit_; // wait for the shared half of the requests
    std::deque<WebhookId> needs_refill_;
    std::deque<WebhookId> needs_deferred_;
    std::set<std::pair<WallTime, WebhookId>> timers_;
    std::unordered_map<transport::Token, Request> requests_;
    transport::Token last_token_ = 0;
    std::size_t bytes_ = 0;
    std::size_t spilled_bytes_ = 0;
    std::size_t unrecorded_ = 0;
    TransformTurns transform_turns_;
    std::vector<std::pair<Endpoint *, Position>> transforming_;
    Changes changes_;
    NoticeLimit notice_limit_;
};

} // namespace outbox::webhook
