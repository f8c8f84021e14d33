// How long a refused event waits for its next attempt, at a relay and at an inbox. Plain C++.
#pragma once

#include <algorithm>
#include <chrono>

namespace outbox::relay {

// Also the longest that a repaired consumer goes unnoticed. With it, the default of 20 attempts takes about an hour.
inline constexpr std::chrono::seconds longest_retry_delay{300};

// It starts at a second, because most refusals pass quickly, and doubles with each failed attempt.
inline std::chrono::seconds retry_delay(int failed_attempts)
{
    const int doublings = std::clamp(failed_attempts - 1, 0, 16); // more would overflow, and change nothing
    return std::min(std::chrono::seconds(1 << doublings), longest_retry_delay);
}

} // namespace outbox::relay
