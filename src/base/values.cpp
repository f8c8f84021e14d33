#include "base/values.hpp"

#include <algorithm>
#include <charconv>
#include <cmath>

namespace outbox {

namespace {

struct Unit {
    std::string_view names[4]; // a name of two or more letters also has a plural
    bool is_time;
    double factor;
};

constexpr Unit units[] = {
    {{"microsecond", "us"}, true, 0.001},       {{"millisecond", "ms", "msec"}, true, 1},
    {{"second", "s", "sec"}, true, 1e3},        {{"minute", "m", "min"}, true, 60e3},
    {{"hour", "h", "hr"}, true, 3600e3},        {{"day", "d"}, true, 86'400e3},
    {{"week", "w"}, true, 604'800e3},           {{"byte", "b"}, false, 1},
    {{"kilobyte", "kb", "kib"}, false, 0x1p10}, {{"megabyte", "mb", "mib"}, false, 0x1p20},
    {{"gigabyte", "gb", "gib"}, false, 0x1p30}, {{"terabyte", "tb", "tib"}, false, 0x1p40},
};

const Unit *find_unit(std::string_view word)
{
    if (word.size() > 2 && is_keyword(word.substr(word.size() - 1), "s"))
        word.remove_suffix(1);
    const auto *found = std::ranges::find_if(units, [&](const Unit &unit) {
        return std::ranges::any_of(unit.names, [&](std::string_view keyword) { return is_keyword(word, keyword); });
    });
    return word.empty() || found == std::end(units) ? nullptr : found;
}

} // namespace

std::string_view trimmed(std::string_view text) noexcept
{
    constexpr std::string_view spaces = " \t\r\n";
    text.remove_prefix(std::min(text.find_first_not_of(spaces), text.size()));
    return text.substr(0, text.find_last_not_of(spaces) + 1);
}

bool is_keyword(std::string_view text, std::string_view keyword) noexcept
{
    const auto fold = [](char c) { return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : (c == '_' ? '-' : c); };
    return std::ranges::equal(trimmed(text), keyword, {}, fold, fold);
}

std::optional<bool> parse_boolean(std::string_view text) noexcept
{
    constexpr std::string_view words[] = {"false", "true", "off", "on", "no", "yes", "0", "1", "f", "t", "n", "y"};
    const auto *found = std::ranges::find_if(words, [&](std::string_view word) { return is_keyword(text, word); });
    return found == std::end(words) ? std::nullopt : std::optional((found - words) % 2 == 1);
}

std::optional<std::int64_t> parse_quantity(std::string_view text, std::string_view unit) noexcept
{
    constexpr double largest = 0x1p53;
    const Unit *wanted = find_unit(unit);
    double total = 0;
    text = trimmed(text);
    for (bool first = true; first || !text.empty(); first = false) {
        double number = 0;
        const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
        if (error != std::errc{} || !(number >= 0 && number < largest))
            return std::nullopt;
        text.remove_prefix(end - text.data());
        if (first && text.empty())
            return number == std::floor(number) ? std::optional<std::int64_t>(std::llround(number)) : std::nullopt;
        const std::string_view word = text.substr(0, text.find_first_of("0123456789"));
        const Unit *given = find_unit(trimmed(word));
        if (wanted == nullptr || given == nullptr || given->is_time != wanted->is_time)
            return std::nullopt;
        total += number * given->factor / wanted->factor;
        text.remove_prefix(word.size());
    }
    return total >= largest || (total > 0 && total < 0.5) ? std::nullopt
                                                          : std::optional<std::int64_t>(std::llround(total));
}

std::string_view quantity_example(std::string_view unit) noexcept
{
    const Unit *found = find_unit(unit);
    if (found == nullptr)
        return "";
    return found->is_time ? "\"5s\" or \"2 days\"" : "\"10MB\"";
}

} // namespace outbox
