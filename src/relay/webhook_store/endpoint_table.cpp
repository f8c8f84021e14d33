#include "relay/webhook_store/endpoint_table.hpp"

#include "base/handler_error.hpp"
#include "pg/encoding.hpp"
#include "pg/json_options.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook_store/announce.hpp"
#include "relay/webhook_store/deferred_table.hpp"
#include "relay/webhook_store/delivery_table.hpp"
#include "relay/webhook/url.hpp"

extern "C" {
#include "utils/builtins.h"
}

namespace outbox::webhook {

namespace {

std::string from_hex(const pg::Value &hex)
{
    std::string bytes(hex ? hex->size() / 2 : 0, '\0');
    if (hex)
        pg::call([&] { hex_decode(hex->data(), hex->size(), bytes.data()); });
    return bytes;
}

std::string printable(std::string bytes)
{
    std::ranges::replace(bytes, '\0', '?');
    return relay::in_database(std::move(bytes));
}

std::vector<std::int64_t> load_policy(WebhookId id)
{
    static pg::Query<std::int64_t> select("SELECT unnest(policy) FROM outbox.webhook_state WHERE webhook_id = $1");
    std::vector<std::int64_t> numbers;
    for (const auto &[number] : select({id}))
        numbers.push_back(number);
    return numbers;
}

State load_state(WebhookId id)
{
    using Count = std::int64_t;
    static pg::Query<Count, Count, Count, Count, Count, Count, WallTime, WallTime, WallTime, WallTime, Count, Count,
                     WallTime>
        select(
            R"sql(
        SELECT last_id, backlog, dead, delivered, failed, dropped, failing_since, disabled_at, not_before,
               CASE WHEN failing_since IS NOT NULL THEN outage_since END, filtered, deferred, held_at
          FROM outbox.webhook_state WHERE webhook_id = $1)sql");
    State state;
    if (const auto rows = select({id}); !rows.empty())
        std::tie(state.last_id, state.backlog, state.dead, state.delivered, state.failed, state.dropped,
                 state.failing_since, state.disabled_at, state.not_before, state.outage_since, state.filtered,
                 state.deferred, state.held_at) = rows.front();
    state.next_page = unused_page(id);
    if (state.backlog + state.deferred > 0)
        state.policy = load_policy(id);
    return state;
}

void erase_endpoint(Router &router, WebhookId id)
{
    static pg::Query<> erase(R"sql(
        DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1 AND dead;
        DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead;
        DELETE FROM outbox.webhook_attempt WHERE webhook_id = $1;
        DELETE FROM outbox.webhook_state WHERE webhook_id = $1;
        DELETE FROM outbox.webhook_deferred WHERE webhook_id = $1)sql");
    erase({id});
    router.remove(id);
}

void recount(WebhookId id)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_state
           SET backlog = (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead),
               dead = (SELECT count(*) FROM outbox.webhook_delivery WHERE webhook_id = $1 AND dead)
         WHERE webhook_id = $1)sql");
    update({id});
}

// The router decides only about new events. Stored deliveries may come from other options or from an old dump, so they
// are screened once for each decision about the tenant, and that also ends a hold. While any are withheld, the webhook
// sends nothing.
void screen_deliveries(Scheduler &scheduler, Config &config, bool got_tenant_later, const pg::Value &screened_for)
{
    static pg::Query<> record(R"sql(
        INSERT INTO outbox.webhook_state AS s (webhook_id, last_id, backlog, dead, delivered, failed, dropped, screened_for, held_at)
        VALUES ($1, 0, 0, 0, 0, 0, 0, $2, CASE WHEN $3 THEN now() END)
            ON CONFLICT (webhook_id) DO UPDATE SET screened_for = $2, held_at = CASE WHEN $3 THEN coalesce(s.held_at, now()) END)sql");
    const bool is_undecided = config.options.is_undecided();
    const pg::Value decision = is_undecided ? "no tenant" : got_tenant_later ? pg::Value("tenant") : std::nullopt;
    if (decision == screened_for)
        return;
    if (got_tenant_later) {
        for (const std::string &message_id : remove_deliveries_of_others(config.id))
            scheduler.abandon(config.id, message_id);
        recount(config.id);
    }
    const bool withholds = is_undecided && has_deliveries_of_tenants(config.id);
    record({config.id, withholds ? pg::Value("nobody") : decision, withholds});
    config.paused |= withholds;
}

void configure_endpoint(Router &router, Config config)
{
    static pg::Query<> forget_requests(R"sql(
        UPDATE outbox.webhook_attempt SET request_headers = NULL, request_body = NULL WHERE webhook_id = $1 AND request_body IS NOT NULL)sql");
    // For the rules of a mirror, which see only the rows.
    static pg::Query<> await_transform(R"sql(
        UPDATE outbox.webhook_delivery SET awaits_transform = true
         WHERE webhook_id = $1 AND NOT dead AND body IS NULL AND NOT awaits_transform AND ($2 OR event_type <> $3))sql");
    const WebhookId id = config.id;
    if (!config.options.log_requests)
        forget_requests({id});
    if (config.options.has_transform())
        await_transform({id, transforms_pings(config.options), ping_type});
    router.configure(std::move(config), load_state(id), relay::wall_now());
}

// One query serves all of them, because each use of the view reads the pauses of all restored destinations.
// The view has no rows while outbox.installation is empty, and a webhook must not look dropped then.
void load_endpoints(Router &router, const std::vector<WebhookId> &ids)
{
    using Text = std::string;
    static pg::Query<WebhookId, Text, Text, Text, Text, pg::Value, pg::Value, WallTime, bool, pg::Value, bool,
                     pg::Value>
        select(R"sql(
        SELECT webhook_id, w.name, url, w.options, coalesce(secret_text, 'whsec_' || encode(secret, 'base64')),
               encode(secret, 'hex'), encode(old_secret, 'hex'), old_secret_until, coalesce(paused OR restored, true), auth,
               got_tenant_later, screened_for
          FROM outbox.webhook AS w LEFT JOIN outbox.webhook_state USING (webhook_id)
          LEFT JOIN outbox.destination_state ON kind = 'webhook' AND id = webhook_id AND id = ANY ($1)
         WHERE webhook_id = ANY ($1) ORDER BY webhook_id)sql");
    std::set<WebhookId> dropped(ids.begin(), ids.end());
    for (const auto &[id, name, url, json, secret, key, old_key, old_key_until, paused, auth, got_tenant_later,
                      screened_for] : select({ids})) {
        dropped.erase(id);
        Options options = options_of(json);
        auto credentials = make_credentials(id, auth_of(auth), options);
        Config config{id,
                      name,
                      encoded_url(pg::utf8(url)),
                      std::move(options),
                      pg::utf8(secret),
                      from_hex(key),
                      from_hex(old_key),
                      old_key_until,
                      paused,
                      std::move(credentials)};
        screen_deliveries(router.scheduler(), config, got_tenant_later, screened_for);
        configure_endpoint(router, std::move(config));
    }
    for (const WebhookId id : dropped)
        erase_endpoint(router, id);
}

// pg_monitor sees the error, so the message of a transform is only in the response.
void write_attempts(const Changes &changes)
{
    static pg::Query<> upsert(R"sql(
        INSERT INTO outbox.webhook_attempt (webhook_id, slot, message_id, event_type, finished_at, status, duration, error, response,
                                            request_headers, request_body)
        SELECT webhook, slot, message_id, event_type, at, nullif(status, 0), duration * interval '1 microsecond', nullif(error, ''), response,
               request_headers, request_body
          FROM unnest($1, $2, $3::uuid[], $4, $5, $6, $7, $8, $9, $10::jsonb[], $11)
               AS c (webhook, slot, message_id, event_type, at, status, duration, error, response, request_headers, request_body)
            ON CONFLICT (webhook_id, slot) DO UPDATE
           SET message_id = excluded.message_id, event_type = excluded.event_type, finished_at = excluded.finished_at,
               status = excluded.status, duration = excluded.duration, error = excluded.error, response = excluded.response,
               request_headers = excluded.request_headers, request_body = excluded.request_body)sql");
    pg::Batch rows;
    for (const auto &[place, attempt] : changes.attempts) {
        const transport::HttpResponse &response = attempt.response;
        const std::optional<LoggedRequest> &request = attempt.request;
        rows.add(place.first, place.second, attempt.message_id, printable(attempt.event_type), attempt.at,
                 response.status, response.duration.count(),
                 attempt.succeeded ? "" : printable(without_handler_message(response.problem())),
                 printable(response.excerpt), request ? pg::Value(request->headers) : std::nullopt,
                 request ? pg::Value(printable(request->body)) : std::nullopt);
    }
    rows.run(upsert);
}

void write_states(const Changes &changes, const Scheduler::Endpoints &endpoints)
{
    static pg::Query<> upsert(R"sql(
        INSERT INTO outbox.webhook_state AS s (webhook_id, last_id, backlog, dead, delivered, failed, dropped, failing_since, disabled_at,
                                               not_before, outage_since, filtered, deferred, mostly_failing_since, policy, held_at, dropped_at)
        SELECT webhook_id, last_id, backlog, dead, delivered, failed, dropped, failing_since, disabled_at, not_before,
               outage_since, filtered, deferred, mostly_failing_since, policy::bigint[], held_at, CASE WHEN dropped > 0 THEN now() END
          FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16)
               AS c (webhook_id, last_id, backlog, dead, delivered, failed, dropped, failing_since, disabled_at, not_before,
                     outage_since, filtered, deferred, mostly_failing_since, policy, held_at)
            ON CONFLICT (webhook_id) DO UPDATE
           SET last_id = excluded.last_id, backlog = excluded.backlog, dead = excluded.dead, delivered = excluded.delivered,
               failed = excluded.failed, dropped = excluded.dropped, failing_since = excluded.failing_since,
               disabled_at = excluded.disabled_at, not_before = excluded.not_before, outage_since = excluded.outage_since,
               filtered = excluded.filtered, deferred = excluded.deferred,
               mostly_failing_since = excluded.mostly_failing_since, policy = excluded.policy, held_at = excluded.held_at,
               dropped_at = CASE WHEN excluded.dropped > s.dropped THEN now() ELSE s.dropped_at END)sql");
    pg::Batch rows;
    for (const WebhookId id : changes.touched) {
        const Endpoint &endpoint = endpoints.at(id);
        const State &state = endpoint.state;
        const FailurePolicy &policy = endpoint.policy;
        rows.add(id, state.last_id, state.backlog - endpoint.in_pages, state.dead, state.delivered, state.failed,
                 state.dropped, state.failing_since, state.disabled_at, state.not_before, state.outage_since,
                 state.filtered, state.deferred + endpoint.in_pages,
                 policy.mostly_fails() ? policy.arrears_since() : WallTime{},
                 state.backlog > 0 ? pg::Value(pg::array_text(policy.save())) : std::nullopt, state.held_at);
    }
    rows.run(upsert);
}

// A route that has found a resource once stays null.
void write_delete_routes(const Changes &changes)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_state
           SET delete_routes = coalesce(delete_routes, '{}')
                               || jsonb_build_object($2, CASE $3 WHEN 0 THEN coalesce((delete_routes ->> $2)::bigint, 0) + $4 END)
         WHERE webhook_id = $1 AND delete_routes -> $2 IS DISTINCT FROM 'null')sql");
    for (const auto &[route, counts] : changes.deletes)
        update({route.first, relay::in_database(route.second), counts.found, counts.missed});
}

struct Skip {
    std::string event_id;
    std::string reason;
    std::optional<std::int64_t> listed_event;
};

// What the rows of outbox.webhook_change ask of one webhook, besides a reload.
struct Request {
    bool only_skips = true;
    bool resumes = false;
    bool clears_loss = false;
    bool retries_now = false;
    std::vector<Skip> skips;
    std::vector<std::int64_t> cancelled_jobs;
    std::int64_t drops_through = 0;
};

std::map<WebhookId, Request> take_requests()
{
    using Number = std::optional<std::int64_t>;
    static pg::Query<WebhookId, bool, bool, pg::Value, pg::Value, bool, Number, Number, Number> take(R"sql(
        DELETE FROM outbox.webhook_change
        RETURNING webhook_id, retry, retry_now IS TRUE, skip, reason, keeps_loss IS TRUE, cancelled_job, skip_number, drop_through)sql");
    std::map<WebhookId, Request> requests;
    for (const auto &[id, retry, retry_now, skip, reason, keeps_loss, cancelled_job, skip_number, drop_through] :
         take()) {
        Request &request = requests[id];
        request.only_skips &= skip.has_value();
        request.resumes |= retry;
        request.clears_loss |= retry && !keeps_loss;
        request.retries_now |= retry_now;
        request.drops_through = std::max(request.drops_through, drop_through.value_or(0));
        if (skip)
            request.skips.push_back({*skip, reason.value_or(""), skip_number});
        if (cancelled_job)
            request.cancelled_jobs.push_back(*cancelled_job);
    }
    return requests;
}

// A skipped event keeps its place in the order, in case it is resent. So all that the list has before it get rows too.
// Far down a long list, that takes several steps, between which the other webhooks are served. Returns false if it has
// left the skip for the next step.
bool reach_skipped(Router &router, const Endpoint &endpoint, const Skip &skip, WallTime until)
{
    constexpr int events_per_step = 1000;
    const WebhookId id = endpoint.config.id;
    while (skip.listed_event && !endpoint.is_held() && is_in_list(id, *skip.listed_event)) {
        if (relay::wall_now() > until) {
            pg::change(R"sql(
                INSERT INTO outbox.webhook_change (webhook_id, retry, skip, reason, skip_number) VALUES ($1, false, $2::uuid, $3, $4))sql",
                       {id, skip.event_id, skip.reason, skip.listed_event});
            return false;
        }
        load_deferred(router, endpoint, events_per_step, relay::wall_now());
        router.scheduler().store_queue(id);
        write_changes(router.scheduler());
    }
    return true;
}

// Returns how many events it has dropped.
std::int64_t remove_requested(Router &router, const Endpoint &endpoint, const Request &request)
{
    const WebhookId id = endpoint.config.id;
    const auto abandon = [&](const std::vector<std::string> &messages) {
        for (const std::string &message_id : messages)
            router.scheduler().abandon(id, message_id);
    };
    for (const Skip &skip : request.skips)
        abandon(skip_deliveries(router, endpoint.config, skip.event_id, skip.reason));
    write_changes(router.scheduler());
    for (const std::int64_t job : request.cancelled_jobs)
        abandon(discard_job_deliveries(id, job));
    if (request.drops_through == 0)
        return 0;
    const auto [events, messages] = drop_deliveries(id, request.drops_through);
    abandon(messages);
    return events;
}

} // namespace

Options options_of(const std::string &json)
{
    return webhook::parse_options(pg::options_of_json(json));
}

Auth auth_of(const pg::Value &json)
{
    return json ? parse_auth(pg::options_of_json(*json)) : Auth{};
}

void load_all_endpoints(Router &router)
{
    std::vector<WebhookId> ids;
    for (const auto &[id] : pg::select<WebhookId>(
             "SELECT webhook_id FROM outbox.webhook UNION SELECT webhook_id FROM outbox.webhook_state"))
        ids.push_back(id);
    load_endpoints(router, ids);
}

bool endpoints_changed()
{
    static pg::Query<> select("SELECT FROM outbox.webhook_change LIMIT 1");
    return !select().empty();
}

void load_changed_endpoints(Router &router)
{
    static pg::Query<> enable(R"sql(
        UPDATE outbox.webhook_state SET failing_since = NULL, disabled_at = NULL, not_before = NULL, delete_routes = NULL,
               dropped_at = CASE WHEN NOT $2 THEN dropped_at END
         WHERE webhook_id = $1)sql");
    Scheduler &scheduler = router.scheduler();
    std::map<WebhookId, Request> requests = take_requests();
    for (const auto &[id, request] : requests)
        scheduler.store_queue(id);
    write_changes(scheduler);
    const WallTime until = relay::wall_now() + std::chrono::milliseconds(20);
    std::vector<WebhookId> ids;
    std::map<WebhookId, std::int64_t> dropped;
    for (auto &entry : requests) {
        const WebhookId id = entry.first;
        Request &request = entry.second;
        if (const auto found = scheduler.endpoints().find(id); found != scheduler.endpoints().end()) {
            std::erase_if(request.skips,
                          [&](const Skip &skip) { return !reach_skipped(router, found->second, skip, until); });
            if (request.only_skips && request.skips.empty())
                continue; // a reload reads all its rows
            dropped[id] = remove_requested(router, found->second, request);
        }
        if (request.retries_now || request.resumes)
            scheduler.note_repair(id);
        if (request.retries_now)
            make_deliveries_due(id);
        if (request.resumes) {
            enable({id, request.clears_loss});
            retry_deliveries(id);
        } else {
            schedule_resent(id);
        }
        recount(id);
        ids.push_back(id);
    }
    if (!ids.empty())
        load_endpoints(router, ids);
    for (const auto &[id, events] : dropped)
        if (events > 0 && scheduler.endpoints().contains(id))
            scheduler.note_dropped(id, events, "it is above max_retained", relay::wall_now());
}

void write_changes(Scheduler &scheduler)
{
    Changes changes = scheduler.take_changes();
    write_deliveries(changes);
    write_states(changes, scheduler.endpoints());
    write_attempts(changes);
    write_deferred(changes);
    write_delete_routes(changes);
    announce(changes);
}

} // namespace outbox::webhook
