// JSON as the module "schema" reads it. Plain C++.
#pragma once

#include <cmath>
#include <stdexcept>
#include <string>
#include <string_view>

#include <nlohmann/json.hpp>

namespace outbox::schema {

using Json = nlohmann::json;

inline constexpr int max_json_depth = 64;

// Checks the depth, and makes 1.0 the integer 1. Equal values then have equal text.
inline void normalize(Json &value, int depth)
{
    if (depth > max_json_depth)
        throw std::invalid_argument("it is nested more than 64 levels deep");
    if (value.is_structured())
        for (Json &member : value)
            normalize(member, depth + 1);
    else if (const double number = value.is_number_float() ? value.get<double>() : NAN;
             std::abs(number) < 0x1p63 && number == std::trunc(number))
        value = static_cast<std::int64_t>(number);
}

// Throws std::invalid_argument, which says what limit the text exceeds.
inline Json parse(std::string_view text, std::size_t max_kilobytes)
{
    if (text.size() > max_kilobytes * 1024)
        throw std::invalid_argument("it is larger than " + std::to_string(max_kilobytes) + " kB");
    Json value = Json::parse(text, nullptr, false);
    if (value.is_discarded())
        throw std::invalid_argument("it has a number that is out of range, or invalid UTF-8");
    normalize(value, 0);
    return value;
}

// The compiler puts the keyword's name in front of the message.
struct InvalidKeyword : std::runtime_error {
    using std::runtime_error::runtime_error;
};

inline void require(bool is_valid, const char *problem)
{
    if (!is_valid)
        throw InvalidKeyword(problem);
}

// For a message.
inline std::string excerpt(const Json &value)
{
    constexpr std::size_t length = 200;
    const std::string text = value.dump(-1, ' ', true);
    return text.size() > length ? text.substr(0, length) + "..." : text;
}

} // namespace outbox::schema
