#pragma once

#include <algorithm>
#include <string_view>

namespace outbox::transport::sqs {

inline constexpr const char *queue_name_rule =
    "an SQS queue name of 1 to 80 letters, digits, underscores or hyphens, which may end in \".fifo\"";

inline constexpr std::string_view fifo_suffix = ".fifo";

inline bool is_name_character(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '-';
}

inline bool is_queue_name(std::string_view name)
{
    const std::string_view stem = name.substr(0, name.size() - (name.ends_with(fifo_suffix) ? fifo_suffix.size() : 0));
    return !stem.empty() && name.size() <= 80 && std::ranges::all_of(stem, is_name_character);
}

} // namespace outbox::transport::sqs
