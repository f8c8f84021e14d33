// How the scheduler makes requests of an endpoint's deliveries, and what their responses mean for them.
//
// A request stands for one delivery, for a batch, or for the endpoint's access token. Only a delivery that was sent
// alone, or that has its own status in the response, can use up a retry. After a batch has failed, or a token was
// outdated, the deliveries stay in the queue, and are sent again in smaller batches or with a new token.
#include "relay/webhook/bulk_response.hpp"
#include "relay/webhook/event_context.hpp"
#include "relay/webhook/http_status.hpp"
#include "relay/webhook/request.hpp"
#include "relay/webhook/retry_policy.hpp"
#include "relay/webhook/scheduler.hpp"

namespace outbox::webhook {

namespace {

// A receiver that refuses every token costs one new token in this time, rather than one for each request.
constexpr std::chrono::minutes time_of_a_refused_token{1};

// One attempt does not make a delivery suspect, because each probe of an outage has one.
std::size_t batch_limit_of(const Delivery &delivery)
{
    return delivery.attempts > 1 || delivery.has_effect(Effect::truncate) ? 1 : delivery.batch_limit;
}

struct CollectedBatch {
    std::vector<Position> deliveries;
    bool may_grow = false;                   // by events that have yet to arrive or to be transformed
    const Delivery *untransformed = nullptr; // the first of the latter
};

// A delivery that is passed over holds back the rest of its key. The search ends after as many of those as fit into a
// batch, or it would read the whole queue for each request if every event has its own path.
CollectedBatch collect_batch(Endpoint &endpoint, Position first)
{
    const Options &options = endpoint.config.options;
    CollectedBatch batch{{first}};
    if (!options.sends_batches() || !transport::has_body(first->route->method))
        return batch;
    std::size_t limit = std::min<std::size_t>(options.batch_events, batch_limit_of(*first));
    std::size_t bytes = first->content->body.size() + std::string_view("[]").size();
    std::unordered_set<std::int64_t> held_keys;
    int passed = 0;
    for (auto next = std::next(first); batch.deliveries.size() < limit && passed < options.batch_events; ++next) {
        if (next == endpoint.queue.end()) {
            batch.may_grow |= passed == 0 && endpoint.all_in_memory();
            break;
        }
        if (endpoint.is_busy(*next))
            continue;
        if (passed == 0 && endpoint.must_transform(*next) && next->attempts == 0) {
            batch.may_grow = true;
            batch.untransformed = &*next;
        }
        if (held_keys.contains(next->key) || endpoint.must_transform(*next) ||
            batch_limit_of(*next) <= batch.deliveries.size() || route_of(options, *next) != *first->route ||
            expanded_templates(*next) != expanded_templates(*first) || next->late != first->late) {
            held_keys.insert(next->key);
            ++passed;
        } else if ((bytes += next->content->body.size() + 1) > static_cast<std::size_t>(options.batch_body_size)) {
            break;
        } else {
            batch.deliveries.push_back(next);
            limit = std::min(limit, batch_limit_of(*next));
        }
    }
    return batch;
}

// The events of a backlog are older than the option "linger". So the time that their transform gets to fill the batch
// counts from the last request.
WallTime lingers_until(const Endpoint &endpoint, const CollectedBatch &batch, const Now &now)
{
    WallTime since = batch.deliveries.front()->queued_at;
    if (!batch.may_grow || since > now.wall)
        return {};
    if (batch.untransformed != nullptr)
        since = std::max(since, now.wall - std::chrono::ceil<WallTime::duration>(now.steady - endpoint.sent_at));
    return since + std::chrono::milliseconds(endpoint.config.options.linger);
}

// Returns whether the deliveries get another try, with a new token.
bool renews_token(Endpoint &endpoint, const AccessToken &used, std::span<const Position> deliveries, const Now &now)
{
    Tokens &tokens = endpoint.tokens;
    const bool is_current = tokens.current.get() == &used;
    if (is_current && tokens.follows_refusal && now.steady - used.received_at < time_of_a_refused_token)
        return false;
    if (is_current)
        tokens = {.follows_refusal = true, .client = tokens.client};
    bool is_first_refusal = true;
    for (const Position &delivery : deliveries)
        is_first_refusal &= !std::exchange(delivery->was_unauthorized, true);
    return is_first_refusal;
}

// For deliveries that are sent again from memory. The options may have changed during their request.
void forget_routes(std::span<const Position> deliveries)
{
    for (const Position &delivery : deliveries)
        delivery->route.reset();
}

// Servers such as nginx answer only with status 400.
void name_expired_certificate(const Config &config, Attempt &attempt)
{
    if (config.credentials &&
        std::chrono::floor<std::chrono::seconds>(attempt.at) > config.credentials->certificate_expires)
        attempt.response.error = attempt.response.problem() + "; the client certificate has expired";
}

// Restored options have passed no check, and libcurl's error does not say which of them it could not read.
void name_invalid_pem(const Config &config, transport::HttpResponse &response)
try {
    if (config.credentials && response.status == 0)
        check_pem(config.credentials->auth, config.options.ca);
} catch (const relay::OptionError &error) {
    response.error = std::string(error.what()) + ". " + error.hint();
}

// When an outage begins, earlier requests may still succeed. That does not show that the receiver works.
bool shows_recovery(const Endpoint &endpoint, const transport::HttpResponse &success)
{
    return success.token > endpoint.newest_failed_request || endpoint.state.failing_since == WallTime{} ||
           endpoint.state.backlog == 0;
}

// The deliveries of a batch that have the same result. Behind a failed one come the later ones of its key. They are
// sent again even if the receiver has taken them, so that the last that it gets is the newest.
struct BatchPart {
    std::vector<Position> deliveries;
    transport::HttpResponse response{};
};

struct BatchParts {
    BatchPart done;
    BatchPart limited; // by status 429
    std::list<BatchPart> failed;
};

BatchParts divide(std::span<const Position> deliveries, std::vector<transport::HttpResponse> items)
{
    BatchParts parts;
    std::unordered_map<std::int64_t, BatchPart *> of_key;
    for (std::size_t number = 0; number < items.size(); ++number) {
        transport::HttpResponse &item = items[number];
        BatchPart *&part = of_key[deliveries[number]->key];
        if (part == nullptr || part == &parts.done) {
            part = item.succeeded()                   ? &parts.done
                   : item.status == too_many_requests ? &parts.limited
                                                      : &parts.failed.emplace_back();
            part->response = std::move(item);
        }
        part->deliveries.push_back(deliveries[number]);
    }
    return parts;
}

void set_in_flight(std::span<const Position> deliveries, bool in_flight)
{
    for (const Position &delivery : deliveries)
        delivery->in_flight = in_flight;
}

} // namespace

void Scheduler::start_request(Endpoint &endpoint, transport::HttpRequest message, Request request)
{
    http_.post(std::move(message), ++last_token_); // first, because it throws if no sender can be started
    ++endpoint.requests;
    for (const Position &delivery : request.deliveries) {
        delivery->in_flight = true;
        endpoint.busy_keys.insert(delivery->key);
    }
    requests_[last_token_] = std::move(request);
}

void Scheduler::send(Endpoint &endpoint, Position first, const Now &now)
{
    const Config &config = endpoint.config;
    if (endpoint.needs_token(now.steady)) {
        start_request(
            endpoint,
            endpoint.tokens.client.request(*config.credentials, std::chrono::milliseconds(config.options.timeout)),
            {.webhook = config.id, .token_for = config.credentials});
        endpoint.is_fetching_token = true;
        return;
    }
    CollectedBatch batch = collect_batch(endpoint, first);
    if (const WallTime until = lingers_until(endpoint, batch, now); now.wall < until) {
        if (batch.untransformed != nullptr)
            await_transform(endpoint, *batch.untransformed, now.wall);
        return set_timer(endpoint, until);
    }
    transport::HttpRequest message = make_request(endpoint, batch.deliveries, now.wall);
    auto logged = config.options.log_requests ? std::optional(log_request(config, message)) : std::nullopt;
    const std::int64_t events = std::ssize(batch.deliveries);
    const std::int64_t bytes = std::ssize(*message.body);
    start_request(endpoint, std::move(message),
                  {config.id, std::move(batch.deliveries), std::move(logged), endpoint.tokens.current});
    endpoint.rate.published(1, now.steady);
    if (const auto wait = endpoint.rate.next() - now.steady; wait > longest_unstored_wait)
        endpoint.state.not_before = now.wall + std::chrono::ceil<WallTime::duration>(wait);
    endpoint.sent_at = now.steady;
    counts_.published += events;
    counts_.bytes += bytes;
    list(endpoint);
}

void Scheduler::abandon(WebhookId id, const std::string &message_id)
{
    for (auto &[token, request] : requests_) {
        if (request.webhook != id)
            continue;
        Endpoint &endpoint = endpoints_.at(id);
        std::vector<Position> &deliveries = request.deliveries;
        const auto found = std::ranges::find_if(
            deliveries, [&](const Position &each) { return each->content->message_id == message_id; });
        if (found == deliveries.end())
            continue;
        endpoint.busy_keys.erase(take(endpoint, *found).key);
        deliveries.erase(found);
        for (const Position &other : deliveries)
            endpoint.busy_keys.insert(other->key);
        if (deliveries.empty()) {
            --endpoint.requests;
            request = {};
        }
    }
}

void Scheduler::note_repair(WebhookId id)
{
    for (auto &[token, request] : requests_)
        request.predates_repair |= request.webhook == id;
}

void Scheduler::take_responses(const Now &now)
{
    for (transport::HttpResponse &response : http_.advance()) {
        Request request = std::move(requests_.extract(response.token).mapped());
        if (request.webhook == 0)
            continue;
        Endpoint &endpoint = endpoints_.at(request.webhook);
        --endpoint.requests;
        if (request.token_for)
            take_token(endpoint, request, response, now);
        else
            conclude(endpoint, std::move(request), std::move(response), now);
        list(endpoint);
    }
}

void Scheduler::take_token(Endpoint &endpoint, const Request &request, const transport::HttpResponse &response,
                           const Now &now)
{
    endpoint.is_fetching_token = false;
    if (endpoint.config.credentials != request.token_for)
        return;
    TokenAnswer answer = endpoint.tokens.client.take(response, now.steady);
    endpoint.tokens.current = std::move(answer.token);
    const bool is_unavailable = response.status == 0 || response.status / 100 == 5;
    if (auto old = std::exchange(endpoint.tokens.set_aside, nullptr);
        old && is_unavailable && now.steady < old->renew_at)
        endpoint.tokens.current = std::move(old);
    if (endpoint.tokens.current) {
        endpoint.tokens.failing_since = {};
        return;
    }
    if (answer.problem.empty())
        return;
    Attempt attempt{.message_id = "00000000-0000-0000-0000-000000000000",
                    .at = now.wall,
                    .response = {.error = std::move(answer.problem),
                                 .retry_after = response.retry_after,
                                 .duration = response.duration},
                    .predates_repair = request.predates_repair};
    name_invalid_pem(endpoint.config, attempt.response);
    name_expired_certificate(endpoint.config, attempt);
    note_failure(endpoint, attempt, [&] { return apply_token_failure(endpoint, attempt.response, now.wall); });
    log_attempt(endpoint, std::move(attempt));
    evict(endpoint, std::nullopt);
}

void Scheduler::conclude(Endpoint &endpoint, Request request, transport::HttpResponse response, const Now &now)
{
    const std::vector<Position> &deliveries = request.deliveries;
    for (const Position &delivery : deliveries) {
        delivery->in_flight = false;
        endpoint.busy_keys.erase(delivery->key);
    }
    const bool accepts_token = response.succeeded();
    std::vector<transport::HttpResponse> items;
    if (response.succeeded() && endpoint.config.options.reads_responses())
        items = read_bulk_response(endpoint.config.options, deliveries, response);
    response.excerpt = response.excerpt.substr(0, transport::excerpt_size);
    if (request.token) {
        if (response.status == unauthorized && renews_token(endpoint, *request.token, deliveries, now))
            return forget_routes(deliveries);
        if (accepts_token && request.token == endpoint.tokens.current)
            endpoint.tokens.follows_refusal = false;
        if (const auto &token = endpoint.tokens.current; response.status == forbidden && token == request.token)
            token->renew_at = std::min(token->renew_at, token->received_at + time_of_a_refused_token);
        redact_token(response.excerpt, *request.token);
        for (transport::HttpResponse &item : items)
            redact_token(item.excerpt, *request.token);
    }
    Attempt attempt{.at = now.wall,
                    .response = std::move(response),
                    .request = std::move(request.logged),
                    .predates_repair = request.predates_repair};
    if (items.empty())
        settle(endpoint, deliveries, std::move(attempt));
    else
        settle_items(endpoint, deliveries, std::move(items), attempt);
}

// Each part counts like a request of its own. A failure can evict all deliveries that are not in flight, so those of
// the other parts stay in flight until their turn. If any item has succeeded, the failures are no outage.
void Scheduler::settle_items(Endpoint &endpoint, std::span<const Position> deliveries,
                             std::vector<transport::HttpResponse> items, const Attempt &whole)
{
    const auto settle_part = [&](const BatchPart &part, std::size_t count) {
        set_in_flight(part.deliveries, false);
        settle(endpoint, std::span(part.deliveries).first(count),
               {.at = whole.at,
                .response = part.response,
                .request = whole.request,
                .predates_repair = whole.predates_repair});
    };
    set_in_flight(deliveries, true);
    BatchParts parts = divide(deliveries, std::move(items));
    const bool works = !parts.done.deliveries.empty() && shows_recovery(endpoint, whole.response);
    parts.done.response = whole.response;
    if (!parts.done.deliveries.empty())
        settle_part(parts.done, parts.done.deliveries.size());
    for (const BatchPart &part : parts.failed) {
        settle_part(part, 1);
        if (works)
            note_success(endpoint, whole.at);
    }
    if (!parts.limited.deliveries.empty())
        settle_part(parts.limited, parts.limited.deliveries.size());
}

void Scheduler::settle(Endpoint &endpoint, std::span<const Position> deliveries, Attempt attempt)
{
    const WallTime now = attempt.at;
    attempt.message_id = deliveries.front()->content->message_id;
    attempt.event_type = shared_event_type(deliveries);
    attempt.succeeded = is_success(*deliveries.front()->route, attempt.response);
    if (attempt.succeeded) {
        if (const std::string &pattern = deliveries.front()->route->delete_pattern; !pattern.empty()) {
            DeleteCounts &counts = changes_.deletes[{endpoint.config.id, pattern}];
            ++(has_found_resource(attempt.response) ? counts.found : counts.missed);
        }
        succeed(endpoint, deliveries, now);
        if (shows_recovery(endpoint, attempt.response))
            note_success(endpoint, now);
        return log_attempt(endpoint, std::move(attempt));
    }
    endpoint.newest_failed_request = std::max(endpoint.newest_failed_request, attempt.response.token);
    name_invalid_pem(endpoint.config, attempt.response);
    name_expired_certificate(endpoint.config, attempt);
    const bool predates_repair = attempt.predates_repair;
    if (deliveries.size() == 1 && !predates_repair)
        return fail(endpoint, deliveries.front(), std::move(attempt));
    forget_routes(deliveries);
    note_failure(endpoint, attempt, [&] {
        apply_batch_failure(endpoint, deliveries, attempt.response, now);
        return false;
    });
    log_attempt(endpoint, std::move(attempt));
    if (predates_repair || !endpoint.is_sending(now))
        evict(endpoint, std::nullopt);
}

} // namespace outbox::webhook
