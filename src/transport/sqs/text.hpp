#pragma once

#include <algorithm>
#include <string>

#include <nlohmann/json.hpp>

namespace outbox::transport::sqs {

inline void replace_all(std::string &text, std::string_view from, std::string_view to)
{
    std::string result;
    std::size_t done = 0;
    for (std::size_t found = 0; (found = text.find(from, done)) != std::string::npos; done = found + from.size())
        result.append(text, done, found - done).append(to);
    text = result.append(text, done);
}

inline bool is_visible_ascii(std::string_view text)
{
    return !text.empty() && std::ranges::all_of(text, [](char c) { return c > ' ' && c <= '~'; });
}

// The empty string if the member is missing or of another type.
inline std::string text_of(const nlohmann::json &object, const char *name)
{
    const auto found = object.find(name);
    return found != object.end() && found->is_string() ? found->get<std::string>() : "";
}

} // namespace outbox::transport::sqs
