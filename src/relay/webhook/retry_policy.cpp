#include "relay/webhook/retry_policy.hpp"

#include <climits>
#include <numeric>

namespace outbox::webhook {

namespace {

using namespace std::chrono_literals;
using std::chrono::seconds;
using transport::HttpResponse;

constexpr int no_response = 0;
constexpr int bad_request = 400;
constexpr int not_found = 404;
constexpr int gone = 410;
constexpr int content_too_large = 413;
constexpr int unprocessable_content = 422;
constexpr int too_many_requests = 429;
constexpr int bad_gateway = 502;
constexpr int service_unavailable = 503;
constexpr int gateway_timeout = 504;

// One timeout may be the fault of its event, and must not delay other keys. Several in a row are not.
constexpr int failures_before_backoff = 5;
constexpr int pauses_before_split = 2; // of a batch, in a row
constexpr seconds shortest_backoff = 1s;
constexpr seconds longest_backoff = 60s; // also the longest that a recovery goes unnoticed
constexpr seconds longest_retry_after = 24h;
constexpr int max_jitter_permille = 100; // spreads the retries of deliveries that failed together

// A rate limiter such as nginx's refuses with 503 whatever comes too soon. That differs from an outage, because other
// requests succeed, and from a bad event, because several are refused. The requests are then spaced out, and a refused
// delivery is retried soon. It may still be a bad one, so that lasts only for its first minute.
constexpr seconds overload_memory = 10s;
constexpr seconds longest_excuse = 60s;
constexpr std::chrono::microseconds shortest_gap = 10ms;
constexpr std::chrono::microseconds longest_gap = 250ms;

// The receiver has found the request itself invalid, or the request cannot be sent.
bool is_permanent(const HttpResponse &response)
{
    const int status = response.status;
    return status == bad_request || status == content_too_large || status == unprocessable_content ||
           response.ends_sender;
}

bool is_unavailable(int status)
{
    return status == no_response || (status >= bad_gateway && status <= gateway_timeout);
}

// The sum of the first delays of the schedule, or of all.
seconds scheduled_time(const Endpoint &endpoint, int retries = INT_MAX)
{
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    return seconds(std::reduce(schedule.begin(), schedule.begin() + std::min<long>(retries, std::ssize(schedule))));
}

// A delivery that outlives its schedule repeats the last delay.
seconds next_delay(const Endpoint &endpoint, const Delivery &delivery)
{
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    return seconds(schedule[std::min<std::size_t>(delivery.attempts, schedule.size() - 1)]);
}

std::chrono::milliseconds with_jitter(seconds delay, WallTime now)
{
    return delay + std::chrono::milliseconds(delay.count() * (now.time_since_epoch().count() % max_jitter_permille));
}

void count_endpoint_failure(Endpoint &endpoint, WallTime now)
{
    endpoint.window = endpoint.probe_size = 1;
    endpoint.transform_failed_last = false;
    ++endpoint.failures;
    if (endpoint.state.failing_since == WallTime{})
        endpoint.state.failing_since = now;
}

void count_failure(Endpoint &endpoint, Delivery &delivery, WallTime now)
{
    State &state = endpoint.state;
    count_endpoint_failure(endpoint, now);
    // Catalogs before 1.2 store only the attempts, which have taken at least this long.
    if (delivery.first_failed_at == WallTime{})
        delivery.first_failed_at = now - scheduled_time(endpoint, delivery.attempts);
    if (!endpoint.first_to_fail)
        endpoint.first_to_fail = delivery.id;
    if (endpoint.first_to_fail != delivery.id && state.outage_since == WallTime{})
        state.outage_since = now;
}

seconds growing_backoff(const Endpoint &endpoint, WallTime now)
{
    const auto failing_for = std::chrono::floor<seconds>(now - endpoint.state.failing_since);
    return std::clamp(failing_for / 2, shortest_backoff, longest_backoff);
}

// How long all requests to the endpoint wait.
seconds backoff(const Endpoint &endpoint, const HttpResponse &response, WallTime now)
{
    if (response.retry_after > 0s)
        return std::min(response.retry_after, longest_retry_after);
    const bool overloaded = response.status == too_many_requests ||
                            (is_unavailable(response.status) && endpoint.failures >= failures_before_backoff);
    return overloaded ? growing_backoff(endpoint, now) : 0s;
}

// With a path of its own, the status is about that resource.
bool says_endpoint_is_gone(const Delivery &delivery, const HttpResponse &response)
{
    return response.status == gone && !(delivery.route && delivery.route->has_fields);
}

bool has_outlasted_schedule(const Endpoint &endpoint, WallTime since, WallTime now)
{
    return since != WallTime{} && now - since >= scheduled_time(endpoint);
}

bool disable(Endpoint &endpoint, WallTime now)
{
    return std::exchange(endpoint.state.disabled_at, now) == WallTime{};
}

// Returns whether the response shows an overload. A delivery widens the gap only once, so that a few bad ones cannot
// keep the endpoint slow.
bool note_overload(Overload &overload, const Delivery &delivery, const HttpResponse &response, WallTime now)
{
    if (response.status != service_unavailable || response.retry_after > 0s)
        return false;
    if (std::exchange(overload.refused, delivery.id) != delivery.id && now - overload.refused_at < overload_memory)
        overload.shared_at = now;
    overload.refused_at = now;
    if (now - std::min(overload.accepted_at, overload.shared_at) >= overload_memory)
        return false;
    if (delivery.first_failed_at == WallTime{})
        overload.gap = std::clamp(2 * overload.gap, shortest_gap, longest_gap);
    return true;
}

// An endpoint that is overloaded or unavailable says when to retry. Such a retry does not advance the schedule.
bool is_extra_retry(const HttpResponse &response)
{
    return response.status == too_many_requests || (is_unavailable(response.status) && response.retry_after > 0s);
}

bool is_dead(const Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response, WallTime now)
{
    if (response.status == too_many_requests || now - delivery.first_failed_at < scheduled_time(endpoint))
        return false;
    const bool another_succeeded = endpoint.state.failing_since > delivery.first_failed_at;
    const bool fails_alone = endpoint.state.outage_since == WallTime{};
    return another_succeeded || (is_permanent(response) && fails_alone);
}

void forget_failures(Endpoint &endpoint)
{
    endpoint.state.failing_since = endpoint.state.outage_since = endpoint.tokens.failing_since = {};
    endpoint.first_to_fail.reset();
    endpoint.failures = 0;
}

} // namespace

bool is_success(const Route &route, const HttpResponse &response)
{
    return response.succeeded() ||
           (route.method == "DELETE" && (response.status == not_found || response.status == gone));
}

void apply_success(Endpoint &endpoint, WallTime now)
{
    endpoint.overload.accepted_at = now;
    endpoint.overload.gap = endpoint.overload.gap < shortest_gap / 2 ? 0us : endpoint.overload.gap * 9 / 10;
    forget_failures(endpoint);
    endpoint.window = std::min(endpoint.window + 1, endpoint.config.options.max_in_flight);
}

bool apply_skip(Endpoint &endpoint)
{
    const bool recovered = endpoint.state.backlog == 0 && endpoint.state.failing_since != WallTime{};
    if (recovered)
        forget_failures(endpoint);
    return recovered;
}

void restart_retries(Endpoint &endpoint)
{
    forget_failures(endpoint);
    for (Delivery &delivery : endpoint.queue) {
        delivery.attempts = 0;
        delivery.first_failed_at = {};
    }
}

bool apply_failure(Endpoint &endpoint, Delivery &delivery, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    if (delivery.route && !delivery.route->problem.empty()) { // the endpoint has no part in this
        delivery.dead = true;
        if (state.backlog == 1)
            forget_failures(endpoint);
        return false;
    }
    const bool is_overloaded = note_overload(endpoint.overload, delivery, response, now);
    count_failure(endpoint, delivery, now);
    const WallTime resume_at = now + backoff(endpoint, response, now);
    state.not_before = std::max(state.not_before, resume_at);
    delivery.next_attempt = resume_at;
    if (says_endpoint_is_gone(delivery, response) || has_outlasted_schedule(endpoint, state.outage_since, now))
        return disable(endpoint, now);
    const auto failing_for = now - delivery.first_failed_at;
    if (is_overloaded && endpoint.config.stores_first_failures && failing_for < longest_excuse) {
        delivery.next_attempt = now + std::max<WallTime::duration>(failing_for / 2, shortest_backoff);
        return false;
    }

    if (!is_extra_retry(response)) {
        delivery.next_attempt = now + with_jitter(next_delay(endpoint, delivery), now);
        ++delivery.attempts;
    }
    delivery.dead = is_dead(endpoint, delivery, response, now);
    if (delivery.dead && state.backlog == 1)
        forget_failures(endpoint); // nothing is left that fails
    else if (delivery.dead && endpoint.first_to_fail == delivery.id)
        endpoint.first_to_fail.reset();
    return false;
}

// Any event of the batch may be the cause, so it is halved. Only a receiver that limits its rate gets the whole batch
// again at first, because smaller ones would add to its load. A lasting outage thus ends in single requests, and those
// decide about disabling the endpoint.
void apply_batch_failure(Endpoint &endpoint, std::span<const Position> deliveries, const HttpResponse &response,
                         WallTime now)
{
    const bool is_limited =
        note_overload(endpoint.overload, *deliveries.front(), response, now) || is_extra_retry(response);
    const bool stays_whole = is_limited && endpoint.failures < pauses_before_split;
    const auto limit = static_cast<std::uint16_t>(stays_whole ? deliveries.size() : (deliveries.size() + 1) / 2);
    if (!stays_whole)
        for (const Position &delivery : deliveries)
            delivery->batch_limit = limit;
    if (!is_limited && !is_unavailable(response.status) && response.retry_after <= 0s)
        return;
    count_endpoint_failure(endpoint, now);
    endpoint.probe_size = limit; // the deliveries leave memory during a pause, and forget their limit
    const seconds pause = std::max(backoff(endpoint, response, now), stays_whole ? shortest_backoff : 0s);
    endpoint.state.not_before = std::max(endpoint.state.not_before, now + pause);
}

bool apply_token_failure(Endpoint &endpoint, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    count_endpoint_failure(endpoint, now);
    if (endpoint.tokens.failing_since == WallTime{})
        endpoint.tokens.failing_since = now;
    state.not_before =
        std::max(state.not_before, now + std::max(backoff(endpoint, response, now), growing_backoff(endpoint, now)));
    return has_outlasted_schedule(endpoint, endpoint.tokens.failing_since, now) && disable(endpoint, now);
}

bool apply_transform_failure(Endpoint &endpoint, Delivery &delivery, bool timed_out, WallTime now)
{
    const bool disabled = apply_failure(endpoint, delivery, {}, now);
    endpoint.transform_failed_last = true;
    if (timed_out)
        endpoint.transform_hung_at = now;
    if (timed_out && endpoint.state.failing_since != WallTime{})
        endpoint.state.not_before = std::max(endpoint.state.not_before, now + growing_backoff(endpoint, now));
    return disabled;
}

void apply_transform_success(Endpoint &endpoint)
{
    if (std::exchange(endpoint.transform_failed_last, false))
        endpoint.failures = 0;
}

} // namespace outbox::webhook
