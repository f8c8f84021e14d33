// What the options of relays, brokers and queues have in common: named values, a table of the known names, and errors
// that say what would be right. Plain C++.
#pragma once

#include "base/option_error.hpp"
#include "base/values.hpp"

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <iterator>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::relay {

// One member of an options object: its value's JSON type ("string", "number", "boolean", ...) and text.
struct Option {
    std::string key;
    std::string json_type;
    std::string text;
    std::vector<Option> items; // of an array, without keys; or of an object
};

template <typename Options>
struct KnownOption {
    std::string_view name;
    std::string_view json_types; // one, or several with " or " between them
    void (*set)(Options &, const Option &);
};

inline bool is_one_of(std::string_view text, std::initializer_list<std::string_view> names)
{
    return std::ranges::find(names, text) != names.end();
}

std::string lowercase(std::string text); // ASCII only

// As text_list() takes it.
constexpr std::string_view text_or_list = "string or array";

[[noreturn]] void refuse_unknown(const Option &option, const std::vector<std::string_view> &known);
// A string may stand for a number or a boolean, and a number for a boolean.
void check_type(const Option &option, std::string_view json_types);

// Puts what is given in its place. Throws OptionError for an unknown key, a value of the wrong type, or one that its
// setter refuses.
template <typename Row, std::size_t N, typename Options>
void set_options(const Row (&known)[N], const std::vector<Option> &given, Options &options)
{
    for (const Option &option : given) {
        const auto *found =
            std::find_if(std::begin(known), std::end(known), [&](const Row &each) { return each.name == option.key; });
        if (found == std::end(known)) {
            std::vector<std::string_view> names;
            for (const Row &each : known)
                names.push_back(each.name);
            refuse_unknown(option, names);
        }
        check_type(option, found->json_types);
        found->set(options, option);
    }
}

// What setters make of a value. All throw OptionError.
void check_length(const Option &option, std::string_view text); // of the AMQP shortstr that the option becomes
int whole_number(const Option &option, std::string_view unit, int lowest, int highest); // unit "": none
std::int64_t large_number(const Option &option, std::string_view unit, std::int64_t lowest, std::int64_t highest);
bool truth(const Option &option);
std::vector<std::string> text_list(const Option &option); // a list of texts, or one text alone
std::size_t choice_of(const Option &option, const std::string_view *names, std::size_t count);

// The number in the text; nullopt: it is no whole number from 0 to `highest`.
std::optional<std::uint64_t> whole_number_of(std::string_view text, std::uint64_t highest);

// One of the names, as the value in its place.
template <typename Value, std::size_t N>
Value choice(const Option &option, const std::array<std::string_view, N> &names)
{
    return static_cast<Value>(choice_of(option, names.data(), N));
}

} // namespace outbox::relay
