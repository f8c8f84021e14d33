#include "relay/webhook/retry_policy.hpp"

#include <numeric>

namespace outbox::webhook {

namespace {

using namespace std::chrono_literals;
using std::chrono::seconds;
using transport::HttpResponse;

constexpr int no_response = 0;
constexpr int bad_request = 400;
constexpr int gone = 410;
constexpr int content_too_large = 413;
constexpr int unprocessable_content = 422;
constexpr int too_many_requests = 429;
constexpr int bad_gateway = 502;
constexpr int gateway_timeout = 504;

// One timeout may be the fault of its event, and must not delay other keys. Several in a row are not.
constexpr int failures_before_backoff = 5;
constexpr seconds shortest_backoff = 1s;
constexpr seconds longest_backoff = 60s; // also the longest that a recovery goes unnoticed
constexpr seconds longest_retry_after = 24h;
constexpr int max_jitter_permille = 100; // spreads the retries of deliveries that failed together

// The receiver has found the request itself invalid.
bool is_permanent(int status)
{
    return status == bad_request || status == content_too_large || status == unprocessable_content;
}

bool is_unavailable(int status)
{
    return status == no_response || (status >= bad_gateway && status <= gateway_timeout);
}

seconds total_time(const Endpoint &endpoint)
{
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    return seconds(std::reduce(schedule.begin(), schedule.end()));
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

void count_failure(Endpoint &endpoint, const Delivery &delivery, WallTime now)
{
    State &state = endpoint.state;
    ++endpoint.failures;
    if (state.failing_since == WallTime{})
        state.failing_since = now;
    if (!endpoint.first_to_fail)
        endpoint.first_to_fail = delivery.id;
    if (endpoint.first_to_fail != delivery.id && state.outage_since == WallTime{})
        state.outage_since = now;
}

// How long all requests to the endpoint wait.
seconds backoff(const Endpoint &endpoint, const HttpResponse &response, WallTime now)
{
    if (response.retry_after > 0s)
        return std::min(response.retry_after, longest_retry_after);
    const bool overloaded = response.status == too_many_requests ||
                            (is_unavailable(response.status) && endpoint.failures >= failures_before_backoff);
    if (!overloaded)
        return 0s;
    const auto failing_for = std::chrono::floor<seconds>(now - endpoint.state.failing_since);
    return std::clamp(failing_for / 2, shortest_backoff, longest_backoff);
}

bool should_disable(const Endpoint &endpoint, int status, WallTime now)
{
    const WallTime outage_since = endpoint.state.outage_since;
    return status == gone || (outage_since != WallTime{} && now - outage_since >= total_time(endpoint));
}

// A receiver may ask for an earlier retry than the schedule's. That retry is extra, or it would shorten the schedule.
bool uses_an_attempt(const HttpResponse &response, seconds delay)
{
    return response.status != too_many_requests && (response.retry_after <= 0s || response.retry_after >= delay);
}

// A delivery that has used up its schedule first failed at least total_time() ago. So if the endpoint has been failing
// for less than that, it has accepted another request since.
bool is_dead(const Endpoint &endpoint, const Delivery &delivery, int status, WallTime now)
{
    if (delivery.attempts <= std::ssize(endpoint.config.options.retry_schedule))
        return false;
    const bool another_succeeded = now - endpoint.state.failing_since < total_time(endpoint);
    const bool fails_alone = endpoint.state.outage_since == WallTime{};
    return another_succeeded || (is_permanent(status) && fails_alone);
}

void forget_failures(Endpoint &endpoint)
{
    endpoint.state.failing_since = endpoint.state.outage_since = {};
    endpoint.first_to_fail.reset();
    endpoint.failures = 0;
}

} // namespace

void apply_success(Endpoint &endpoint)
{
    forget_failures(endpoint);
    endpoint.window = std::min(endpoint.window + 1, endpoint.config.options.max_in_flight);
}

bool apply_failure(Endpoint &endpoint, Delivery &delivery, const HttpResponse &response, WallTime now)
{
    State &state = endpoint.state;
    endpoint.window = 1;
    count_failure(endpoint, delivery, now);
    const WallTime resume_at = now + backoff(endpoint, response, now);
    state.not_before = std::max(state.not_before, resume_at);
    delivery.next_attempt = resume_at;
    if (should_disable(endpoint, response.status, now))
        return std::exchange(state.disabled_at, now) == WallTime{};

    const seconds delay = next_delay(endpoint, delivery);
    if (!uses_an_attempt(response, delay))
        return false;
    ++delivery.attempts;
    delivery.next_attempt = now + with_jitter(delay, now);
    delivery.dead = is_dead(endpoint, delivery, response.status, now);
    if (delivery.dead && state.backlog == 1)
        forget_failures(endpoint); // nothing is left that fails
    else if (delivery.dead && endpoint.first_to_fail == delivery.id)
        endpoint.first_to_fail.reset();
    return false;
}

} // namespace outbox::webhook
