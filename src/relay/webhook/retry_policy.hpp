// What a failed request means for its delivery and its endpoint. Plain C++.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <numeric>

namespace outbox::webhook {

// Returns whether this failure has disabled the endpoint. The delivery then stays pending.
inline bool apply_failure(Endpoint &endpoint, Delivery &delivery, const transport::HttpResponse &response, WallTime now)
{
    using namespace std::chrono_literals;
    using std::chrono::seconds;
    constexpr int gone = 410;
    constexpr int too_many_requests = 429;
    const std::vector<int> &schedule = endpoint.config.options.retry_schedule;
    State &state = endpoint.state;
    endpoint.window = 1;
    if (state.failing_since == WallTime{})
        state.failing_since = now;

    // Other statuses may be caused by the event, and must not delay other keys.
    const bool throttled = response.status == too_many_requests;
    const bool unavailable = response.status == 0 || (response.status >= 502 && response.status <= 504);
    seconds pause = std::clamp<seconds>(response.retry_after, 0s, 24h);
    const bool has_retry_after = pause > 0s;
    if (++endpoint.failures >= (throttled ? 1 : 5) && (throttled || unavailable) && !has_retry_after)
        pause = std::clamp(std::chrono::floor<seconds>((now - state.failing_since) / 2), 1s, 60s);
    state.not_before = std::max(state.not_before, now + pause);

    delivery.next_attempt = now + pause;
    // One invalid event must not disable a quiet endpoint.
    const bool invalid = response.status == 400 || response.status == 413 || response.status == 422;
    if (invalid && endpoint.failures <= delivery.attempts + 1)
        state.failing_since = delivery.attempts < std::ssize(schedule) ? now : WallTime{};
    else if (response.status == gone ||
             now - state.failing_since >= seconds(std::reduce(schedule.begin(), schedule.end())))
        return std::exchange(state.disabled_at, now) == WallTime{};
    if (throttled)
        return false;
    delivery.dead = ++delivery.attempts > std::ssize(schedule);
    const int jitter = static_cast<int>(now.time_since_epoch().count() % 100); // up to 10%
    if (!delivery.dead && !has_retry_after)
        delivery.next_attempt = now + schedule[delivery.attempts - 1] * std::chrono::milliseconds(1000 + jitter);
    return false;
}

} // namespace outbox::webhook
