#include "relay/webhook/retry_policy.hpp"

#include "relay/webhook/http_status.hpp"

#include <climits>
#include <numeric>

namespace outbox::webhook {

namespace {

using namespace std::chrono_literals;
using std::chrono::seconds;
using transport::HttpResponse;

// A receiver of batches expects few requests.
constexpr SearchPace pace_of_batches = 150ms;
constexpr int pauses_before_split = 2; // of a batch, in a row
// The good events of a batch wait for each round of splitting, so slow failures get fewer rounds.
constexpr auto slow_failure = 500ms;
constexpr std::size_t parts_of_slow_batch = 8;
// Extra tries queue up at this pace, or a large backlog would flood the receiver. See apply_retry_success().
constexpr auto extra_try_gap = 50ms;
constexpr seconds shortest_backoff = 1s;
constexpr seconds longest_retry_after = 24h;
constexpr seconds failure_memory = 60s;  // of Endpoint::suspect_failure_at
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

bool cannot_be_its_fault(const HttpResponse &response)
{
    return response.status == too_many_requests || response.sent_nothing;
}

// The timeout of a request that was sent is an ordinary failure, because one event can cause it.
bool is_unavailable(const Endpoint &endpoint, const HttpResponse &response)
{
    if (response.status == no_response)
        return response.sent_nothing ||
               response.duration < std::chrono::milliseconds(endpoint.config.options.timeout) * 9 / 10;
    return response.status >= bad_gateway && response.status <= gateway_timeout;
}

// The sum of the first delays of the schedule, or of all.
seconds scheduled_time(const Endpoint &endpoint, int retries = INT_MAX)
{
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    return seconds(std::reduce(schedule.begin(), schedule.begin() + std::min<long>(retries, std::ssize(schedule))));
}

// A delivery that outlives its schedule repeats the last delay.
seconds next_delay(const Endpoint &endpoint, int attempts)
{
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    return seconds(schedule[std::min<std::size_t>(attempts, schedule.size() - 1)]);
}

std::chrono::milliseconds with_jitter(seconds delay, WallTime now)
{
    return delay + std::chrono::milliseconds(delay.count() * (now.time_since_epoch().count() % max_jitter_permille));
}

void count_failure(Endpoint &endpoint)
{
    endpoint.window = endpoint.probe_size = 1;
    endpoint.only_transform_fails = false;
    ++endpoint.failures;
}

// Only what the search has found is a first try to the policy, so that the two ends of the backlog take turns. A
// failure that begins `now` is a retry which cannot be the event's fault.
WallTime reported_first_failure(const Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response,
                                WallTime now)
{
    if (endpoint.search.load == Try::first && delivery.attempts == 0)
        return {};
    if (cannot_be_its_fault(response))
        return now;
    if (delivery.first_failed_at != WallTime{})
        return delivery.first_failed_at;
    return delivery.attempts > 0 ? delivery.queued_at : now; // a row of an old dump has only its attempts
}

bool has_extra_try(const Endpoint &endpoint, const Delivery &delivery, WallTime now)
{
    return endpoint.policy.grants_extra_try(
        {.first_failed_at = delivery.first_failed_at, .keeps_schedule = endpoint.config.options.has_own_schedule}, now);
}

Fault report_failure(Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    count_failure(endpoint);
    if (!cannot_be_its_fault(response))
        endpoint.suspect_failure_at = now;
    const Fault fault =
        endpoint.policy.failed({.key = static_cast<std::uint64_t>(delivery.key),
                                .first_failed_at = reported_first_failure(endpoint, delivery, response, now),
                                .keeps_schedule = endpoint.config.options.has_own_schedule},
                               now);
    state.failing_since = endpoint.policy.failing_since();
    state.outage_since = endpoint.policy.outage_since();
    if (endpoint.policy.is_backing_off())
        state.not_before = std::max(state.not_before,
                                    std::min(next_try(endpoint, Try::first, now), next_try(endpoint, Try::retry, now)));
    return fault;
}

// Requires that the endpoint is failing.
seconds growing_backoff(const Endpoint &endpoint, WallTime now)
{
    const auto failing_for = std::chrono::floor<seconds>(now - endpoint.state.failing_since);
    return std::clamp(failing_for / 2, shortest_backoff, FailurePolicy::longest_probe_wait);
}

// How long all requests to the endpoint wait. If the answer names the receiver, other events would fare no better.
seconds backoff(const Endpoint &endpoint, const HttpResponse &response, WallTime now)
{
    if (response.retry_after > 0s)
        return std::min(response.retry_after, longest_retry_after);
    const bool overloaded = response.status == too_many_requests ||
                            (is_unavailable(endpoint, response) && endpoint.policy.is_backing_off());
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
bool is_extra_retry(const Endpoint &endpoint, const HttpResponse &response)
{
    return response.status == too_many_requests || (is_unavailable(endpoint, response) && response.retry_after > 0s);
}

// An outage takes several keys, which a quiet endpoint may never have. So an event that alone finds its receiver
// unavailable probes it too. Otherwise a short restart of the receiver would cost it a long delay of the schedule. That
// ends when an outage would have disabled the endpoint.
bool probes_alone(const Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response, WallTime now)
{
    return is_unavailable(endpoint, response) && !is_permanent(response) &&
           !has_outlasted_schedule(endpoint, delivery.first_failed_at, now);
}

struct Retry {
    std::chrono::milliseconds delay;
    bool advances_schedule;
};

Retry next_retry(Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response, Fault fault, seconds pause,
                 WallTime now)
{
    if (is_extra_retry(endpoint, response))
        return {pause, false};
    const seconds first = next_delay(endpoint, 0);
    if (fault == Fault::destination)
        return {with_jitter(first, now), delivery.attempts == 0};
    const seconds scheduled = next_delay(endpoint, delivery.attempts);
    const seconds probe = std::max(first, FailurePolicy::longest_probe_wait);
    if (fault == Fault::unknown && probe < scheduled && probes_alone(endpoint, delivery, response, now))
        return {with_jitter(probe, now), false};
    if (probe < scheduled && has_extra_try(endpoint, delivery, now)) {
        const auto failing_for = std::chrono::ceil<seconds>(now - delivery.first_failed_at);
        endpoint.extra_tries_until = std::max(endpoint.extra_tries_until, now) + extra_try_gap;
        const auto queue = std::chrono::ceil<seconds>(endpoint.extra_tries_until - now);
        return {with_jitter(std::max(std::clamp(failing_for, first, probe), queue), now), false};
    }
    return {with_jitter(scheduled, now), true};
}

bool is_dead(const Endpoint &endpoint, const Delivery &delivery, const HttpResponse &response, Fault fault,
             WallTime now)
{
    if (cannot_be_its_fault(response) || !has_outlasted_schedule(endpoint, delivery.first_failed_at, now))
        return false;
    if (!is_permanent(response) && has_extra_try(endpoint, delivery, now))
        return false;
    const bool another_succeeded = endpoint.state.failing_since > delivery.first_failed_at;
    return fault == Fault::event || another_succeeded || (fault == Fault::unknown && is_permanent(response));
}

void forget_failures(Endpoint &endpoint)
{
    endpoint.state.failing_since = endpoint.state.outage_since = endpoint.tokens.failing_since = {};
    endpoint.policy.forget_failures();
    endpoint.failures = 0;
}

// The delivery can never be sent. The endpoint has no part in that, so this returns false: it is not disabled.
bool give_up(Endpoint &endpoint, Delivery &delivery)
{
    delivery.dead = true;
    if (endpoint.state.backlog == 1)
        forget_failures(endpoint);
    return false;
}

} // namespace

bool is_success(const Route &route, const HttpResponse &response)
{
    return (response.succeeded() && response.error.empty()) ||
           (route.method == "DELETE" && (response.status == not_found || response.status == gone));
}

bool has_found_resource(const HttpResponse &response)
{
    return response.status != not_found;
}

void apply_success(Endpoint &endpoint, WallTime now)
{
    endpoint.overload.accepted_at = now;
    endpoint.overload.gap = endpoint.overload.gap < shortest_gap / 2 ? 0us : endpoint.overload.gap * 9 / 10;
    endpoint.policy.succeeded(now + 1us); // it follows the failures that were read at the same time
    forget_failures(endpoint);
    if (now - endpoint.suspect_failure_at > failure_memory)
        endpoint.suspect_failure_at = {};
    endpoint.window = std::min(endpoint.window + 1, endpoint.config.options.max_in_flight);
}

// The first retry that succeeds shows that others may have been unlucky too, and have moved down their schedule for it.
// It may also be the repair that a long queue of extra tries waits for.
std::optional<WallTime> apply_retry_success(Endpoint &endpoint, WallTime now)
{
    const bool has_long_queue = endpoint.extra_tries_until - now > FailurePolicy::longest_probe_wait;
    const bool is_first = endpoint.policy.retry_succeeded(now);
    if (endpoint.config.options.has_own_schedule || !(is_first || has_long_queue))
        return std::nullopt;
    endpoint.extra_tries_until = {};
    const WallTime since = now - FailurePolicy::longest_bad_luck;
    return endpoint.policy.arrears() > 0 ? std::min(since, endpoint.policy.arrears_since()) : since;
}

WallTime next_try(const Endpoint &endpoint, Try kind, WallTime now)
{
    return endpoint.policy.next_try(kind, now,
                                    endpoint.config.options.sends_batches() ? pace_of_batches : default_pace);
}

bool apply_skip(Endpoint &endpoint)
{
    const bool recovered = endpoint.state.backlog == 0 && endpoint.state.failing_since != WallTime{};
    if (recovered)
        forget_failures(endpoint);
    return recovered;
}

void apply_state(Endpoint &endpoint, const State &state, WallTime now)
{
    // A user has resumed it. A delivery that remembered its failure would seem to have seen a success since.
    if (endpoint.state.failing_since != WallTime{} && state.failing_since == WallTime{}) {
        forget_failures(endpoint);
        for (Delivery &delivery : endpoint.queue) {
            delivery.attempts = 0;
            delivery.first_failed_at = {};
        }
    }
    endpoint.state = state;
    endpoint.has_failure_notice = state.failing_since != WallTime{};
    if (state.failing_since == WallTime{})
        endpoint.policy.forget_failures();   // the key of a skipped event must not count toward an outage
    else if (state.not_before == WallTime{}) // as outbox.retry_now() leaves it
        endpoint.policy.resume_calls(now);
}

// Without a stored policy, not_before stands for the last probe: a backoff has left it about a second later.
void restore_policy(Endpoint &endpoint, const State &state, WallTime now)
{
    const bool backs_off = state.outage_since != WallTime{} && state.not_before > state.outage_since;
    const WallTime probed_at = std::max(state.outage_since, std::min(state.not_before - shortest_backoff, now));
    endpoint.policy = state.policy.empty() ? FailurePolicy::from_times(state.failing_since, state.outage_since,
                                                                       backs_off ? probed_at : WallTime{}, now)
                                           : FailurePolicy::load(state.policy);
    if (state.outage_since != WallTime{})
        count_failure(endpoint);
}

bool apply_failure(Endpoint &endpoint, Delivery &delivery, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    if (delivery.route && !delivery.route->problem.empty())
        return give_up(endpoint, delivery);
    const bool is_overloaded = note_overload(endpoint.overload, delivery, response, now);
    const int window = endpoint.window;
    const Fault fault = report_failure(endpoint, delivery, response, now);
    // The receiver has answered others while this request hung. With only one at a time, they would wait for the next.
    if (response.status == no_response && !is_unavailable(endpoint, response) &&
        endpoint.policy.succeeded_at() > now - response.duration && !endpoint.policy.is_backing_off())
        endpoint.window = window;
    // A row of an old dump has only its attempts, which have taken at least this long.
    if (delivery.first_failed_at == WallTime{})
        delivery.first_failed_at = now - scheduled_time(endpoint, delivery.attempts);
    const seconds pause = backoff(endpoint, response, now);
    if (pause > 0s)
        state.not_before = std::max(state.not_before, now + pause);
    delivery.next_attempt = now + pause;
    // Two refused rows of a quiet table look like an outage, and a disabled mirror would not send their corrections.
    if (says_endpoint_is_gone(delivery, response) ||
        (!endpoint.config.options.mirror && has_outlasted_schedule(endpoint, state.outage_since, now)))
        return disable(endpoint, now);
    const auto failing_for = now - delivery.first_failed_at;
    if (is_overloaded && failing_for < longest_excuse) {
        delivery.next_attempt = now + std::max<WallTime::duration>(failing_for / 2, shortest_backoff);
        return false;
    }

    const Retry retry = next_retry(endpoint, delivery, response, fault, pause, now);
    delivery.next_attempt = now + retry.delay;
    if (retry.advances_schedule)
        ++delivery.attempts;
    delivery.dead = is_dead(endpoint, delivery, response, fault, now);
    if (delivery.dead && (fault == Fault::unknown || !endpoint.policy.has_new_failure() || state.backlog == 1))
        forget_failures(endpoint); // no event that may be a good one has a part in them
    return false;
}

// Any event of the batch may be the cause, so it is halved. Only a receiver that limits its rate gets the whole batch
// again at first, because smaller ones would add to its load. A lasting outage thus ends in single requests, and those
// decide about disabling the endpoint. The policy sees only the first key, which stays the same until a half succeeds,
// so the search for one bad event is no outage.
void apply_batch_failure(Endpoint &endpoint, std::span<const Position> deliveries, const HttpResponse &response,
                         WallTime now)
{
    const bool is_limited =
        note_overload(endpoint.overload, *deliveries.front(), response, now) || is_extra_retry(endpoint, response);
    const bool stays_whole = is_limited && endpoint.failures < pauses_before_split;
    const std::size_t parts = response.duration < slow_failure ? 2 : parts_of_slow_batch;
    const auto limit =
        static_cast<std::uint16_t>(stays_whole ? deliveries.size() : (deliveries.size() + parts - 1) / parts);
    if (!stays_whole)
        for (const Position &delivery : deliveries)
            delivery->batch_limit = limit;
    report_failure(endpoint, *deliveries.front(), response, now);
    endpoint.probe_size = limit; // the deliveries leave memory during a pause, and forget their limit
    const seconds pause = std::max(backoff(endpoint, response, now), stays_whole ? shortest_backoff : 0s);
    if (pause > 0s)
        endpoint.state.not_before = std::max(endpoint.state.not_before, now + pause);
}

void mark_failing(Endpoint &endpoint, WallTime now)
{
    count_failure(endpoint);
    if (endpoint.state.failing_since == WallTime{})
        endpoint.state.failing_since = now;
}

bool apply_token_failure(Endpoint &endpoint, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    mark_failing(endpoint, now);
    if (endpoint.tokens.failing_since == WallTime{})
        endpoint.tokens.failing_since = now;
    state.not_before =
        std::max(state.not_before, now + std::max(backoff(endpoint, response, now), growing_backoff(endpoint, now)));
    return has_outlasted_schedule(endpoint, endpoint.tokens.failing_since, now) && disable(endpoint, now);
}

bool apply_transform_failure(Endpoint &endpoint, Delivery &delivery, relay::TransformFailure::Kind kind, WallTime now)
{
    if (kind == relay::TransformFailure::Kind::unfit)
        return give_up(endpoint, delivery);
    const bool timed_out = kind == relay::TransformFailure::Kind::timeout;
    const bool only_transform_fails = endpoint.failures == 0 || endpoint.only_transform_fails;
    // A function or role that is missing is no fault of the event, like a receiver that refuses the connection.
    const HttpResponse response = kind == relay::TransformFailure::Kind::unusable
                                      ? HttpResponse{.sent_nothing = true}
                                      : HttpResponse{.status = internal_server_error};
    const bool disabled = apply_failure(endpoint, delivery, response, now);
    endpoint.only_transform_fails = only_transform_fails;
    if (timed_out)
        endpoint.transform_hung_at = now;
    if (timed_out && endpoint.state.failing_since != WallTime{})
        endpoint.state.not_before = std::max(endpoint.state.not_before, now + growing_backoff(endpoint, now));
    return disabled;
}

// It says nothing about the receiver, so it ends only a backoff that the transform has caused.
void apply_transform_success(Endpoint &endpoint, WallTime now)
{
    if (!std::exchange(endpoint.only_transform_fails, false))
        return;
    endpoint.failures = 0;
    endpoint.policy.resume_calls(now);
}

} // namespace outbox::webhook
