#include "base/json_text.hpp"

#include "base/json_escape.hpp"

#include <array>
#include <chrono>
#include <cstdio>

namespace outbox::relay {

namespace {

void append_escaped(std::string &json, char c)
{
    switch (c) {
    case '"':
        json += "\\\"";
        return;
    case '\\':
        json += "\\\\";
        return;
    case '\n':
        json += "\\n";
        return;
    case '\r':
        json += "\\r";
        return;
    case '\t':
        json += "\\t";
        return;
    default:
        std::array<char, 8> buffer{};
        std::snprintf(buffer.data(), buffer.size(), "\\u%04x", static_cast<unsigned char>(c));
        json += buffer.data();
    }
}

// Exactly `width` decimal digits of a value that has no more.
template <std::size_t width>
void put_digits(TextWriter &writer, std::string_view before, std::int64_t value)
{
    std::array<char, width> digits{};
    for (std::size_t i = 1; i <= width; ++i, value /= 10)
        digits[width - i] = static_cast<char>('0' + value % 10);
    writer.put(before);
    writer.put({digits.data(), width});
}

} // namespace

void append_json_string(std::string &json, std::string_view text)
{
    json += '"';
    std::size_t plain = 0; // start of what needs no escape
    for (std::size_t i = 0; i < text.size(); ++i) {
        if (!needs_json_escape(text[i]))
            continue;
        json.append(text, plain, i - plain);
        append_escaped(json, text[i]);
        plain = i + 1;
    }
    json.append(text, plain);
    json += '"';
}

void append_json_member(std::string &json, std::string_view name, std::optional<std::string_view> value)
{
    json += ",\"";
    json += name;
    json += "\":";
    if (value)
        append_json_string(json, *value);
    else
        json += "null";
}

void put_json_string(TextWriter &json, std::optional<std::string_view> text)
{
    if (!text)
        return json.put("null");
    if (plain_json_prefix(*text) < text->size())
        return append_json_string(json.flush(), *text);
    json.put("\"");
    json.put(*text);
    json.put("\"");
}

void put_timestamp(TextWriter &writer, std::int64_t microseconds)
{
    using namespace std::chrono;
    const sys_time<std::chrono::microseconds> time{std::chrono::microseconds{microseconds}};
    const auto day = floor<days>(time);
    const year_month_day date{day};
    const hh_mm_ss clock{time - day};
    const int year = static_cast<int>(date.year());

    if (year < 0 || year > 9999)
        writer.put_number(year);
    else
        put_digits<4>(writer, "", year);
    put_digits<2>(writer, "-", static_cast<unsigned>(date.month()));
    put_digits<2>(writer, "-", static_cast<unsigned>(date.day()));
    put_digits<2>(writer, "T", clock.hours().count());
    put_digits<2>(writer, ":", clock.minutes().count());
    put_digits<2>(writer, ":", clock.seconds().count());
    put_digits<6>(writer, ".", clock.subseconds().count());
    writer.put("+00:00");
}

std::string timestamp_text(std::int64_t microseconds)
{
    std::string text;
    TextWriter writer(text);
    put_timestamp(writer, microseconds);
    writer.flush();
    return text;
}

} // namespace outbox::relay
