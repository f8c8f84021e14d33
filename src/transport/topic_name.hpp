#pragma once

#include <algorithm>
#include <string_view>

namespace outbox::transport {

inline constexpr const char *topic_name_rule =
    "a Kafka topic name of 1 to 249 letters, digits, dots, underscores or hyphens";

inline bool is_topic_name(std::string_view name)
{
    return !name.empty() && name.size() <= 249 && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '_' ||
               c == '-';
    });
}

} // namespace outbox::transport
