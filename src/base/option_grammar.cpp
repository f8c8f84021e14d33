#include "base/option_grammar.hpp"

#include <charconv>

namespace outbox::relay {

namespace {

constexpr std::size_t max_short_string = 255; // AMQP shortstr

} // namespace

std::string lowercase(std::string text)
{
    for (char &c : text)
        c = c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
    return text;
}

void refuse_unknown(const Option &option, const std::vector<std::string_view> &known)
{
    std::string list;
    for (const std::string_view name : known)
        list.append(list.empty() ? "" : ", ").append(name);
    throw OptionError("unknown option \"" + option.key + "\"", "Known options: " + list + ".");
}

void check_type(const Option &option, std::string_view json_types)
{
    if (json_types.find(option.json_type) != std::string_view::npos ||
        (is_one_of(json_types, {"number", "boolean"}) && is_one_of(option.json_type, {"string", "number"})))
        return;
    throw OptionError("option \"" + option.key + "\" must be of type " + std::string(json_types) + ", not " +
                          option.json_type,
                      "Use null to reset an option to its default.");
}

void check_length(const Option &option, std::string_view text)
{
    if (text.size() > max_short_string)
        throw OptionError("value of option \"" + option.key + "\" is too long", "AMQP allows at most 255 bytes.");
}

std::int64_t large_number(const Option &option, std::string_view unit, std::int64_t lowest, std::int64_t highest)
{
    if (const auto number = parse_quantity(option.text, unit); number && *number >= lowest && *number <= highest)
        return *number;
    const std::string example(quantity_example(unit));
    throw OptionError("invalid value for option \"" + option.key + "\": " + option.text,
                      "Use a whole number" + std::string(unit.empty() ? "" : " of ").append(unit) + " from " +
                          std::to_string(lowest) + " to " + std::to_string(highest) + "." +
                          (example.empty() ? "" : " A unit is allowed, as in " + example + "."));
}

int whole_number(const Option &option, std::string_view unit, int lowest, int highest)
{
    return static_cast<int>(large_number(option, unit, lowest, highest));
}

bool truth(const Option &option)
{
    if (const auto value = parse_boolean(option.text))
        return *value;
    throw OptionError("invalid value for option \"" + option.key + "\": \"" + option.text + "\"", "Use true or false.");
}

std::optional<std::uint64_t> whole_number_of(std::string_view text, std::uint64_t highest)
{
    std::uint64_t number = 0;
    const char *end = text.data() + text.size();
    const auto parsed = std::from_chars(text.data(), end, number);
    if (parsed.ec != std::errc{} || parsed.ptr != end || number > highest)
        return std::nullopt;
    return number;
}

std::vector<std::string> text_list(const Option &option)
{
    if (option.json_type == "string")
        return {option.text};
    std::vector<std::string> texts;
    for (const Option &item : option.items) {
        if (item.json_type != "string")
            throw OptionError("option \"" + option.key + "\" must be a list of strings, but has a " + item.json_type,
                              "For example: [\"order.*\", \"invoice.paid\"].");
        texts.push_back(item.text);
    }
    return texts;
}

std::size_t choice_of(const Option &option, const std::string_view *names, std::size_t count)
{
    const std::string_view *end = names + count;
    const std::string_view *name = std::find_if(names, end, [&](auto known) { return is_keyword(option.text, known); });
    if (name != end)
        return static_cast<std::size_t>(name - names);
    std::string list;
    for (const std::string_view *known = names; known != end; ++known)
        list.append(known == names ? "" : known + 1 == end ? " or " : ", ").append(*known);
    throw OptionError("invalid value for option \"" + option.key + "\": \"" + option.text + "\"", "Use " + list + ".");
}

} // namespace outbox::relay
