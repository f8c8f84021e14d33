// What is known of the dead-letter queues of an inbox's queue, or of a relay's watched queues. It lives in shared
// memory: outbox.problems() reads it, and a new connection or worker does not repeat a refused request. Plain C++.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <string_view>

namespace outbox {

struct DeadLetterQueue {
    static std::size_t key_of(std::string_view utf8_name) { return std::hash<std::string_view>()(utf8_name); }

    std::size_t key = 0;
    std::uint32_t messages = 0;
    std::uint32_t refusals = 0; // in a row
    std::chrono::steady_clock::time_point seen_at{};
    std::chrono::steady_clock::time_point ask_at{};

    bool operator==(const DeadLetterQueue &) const = default;
};

using DeadLetterQueues = std::array<DeadLetterQueue, 8>;

} // namespace outbox
