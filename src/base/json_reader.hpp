// Reads the JSON of responses and of credentials with nlohmann's parser. The server's would need a transaction. Events
// do not belong here, because this parser refuses numbers and escapes that the type json accepts.
//
// It uses the SAX interface: nlohmann's own values round numbers, and copy themselves recursively. Everything is
// inline, because a module uses it too. nlohmann compiles slowly, so no other header of the library may include this
// one.
#pragma once

#include "base/option_error.hpp"

#include <algorithm>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

// The server's headers, which may come first, have a macro that would break its calls of std::snprintf.
#pragma push_macro("snprintf")
#undef snprintf
#include <nlohmann/json.hpp>
#pragma pop_macro("snprintf")

namespace outbox {

struct JsonValue {
    enum class Type { null, boolean, number, string, array, object };

    Type type = Type::null;
    std::string name{};        // in its object
    std::string text{};        // of a string, a number or a boolean
    std::string_view source{}; // an array's or object's bytes in the document
    std::vector<JsonValue> children{};

    // The last member of that name, as in jsonb. Null if there is none.
    const JsonValue *find(std::string_view wanted) const
    {
        const auto found = std::find_if(children.rbegin(), children.rend(),
                                        [&](const JsonValue &child) { return child.name == wanted; });
        return type == Type::object && found != children.rend() ? &*found : nullptr;
    }

    // A missing member reads as a JSON null.
    const JsonValue &operator[](std::string_view wanted) const
    {
        static const JsonValue missing;
        const JsonValue *found = find(wanted);
        return found != nullptr ? *found : missing;
    }
};

// It has the line and the cause, and never a part of the document.
struct JsonError : std::runtime_error {
    using std::runtime_error::runtime_error;
};

class JsonReader {
  public:
    // The parser gets `input`, which has the length of the document.
    JsonReader(std::string_view document, const std::string &input) : document_(document), input_(input) {}

    JsonValue read(std::size_t start, bool allows_comments)
    {
        input_.seekg(static_cast<std::streamoff>(start));
        nlohmann::json::sax_parse(input_, this, nlohmann::json::input_format_t::json, true, allows_comments);
        return std::move(open_.front().children.front());
    }

    // The parser calls these.
    bool null() { return add(Type::null, ""); }
    bool boolean(bool value) { return add(Type::boolean, value ? "true" : "false"); }
    bool number_integer(std::int64_t value) { return add(Type::number, std::to_string(value)); }
    bool number_unsigned(std::uint64_t value) { return add(Type::number, std::to_string(value)); }
    bool number_float(double, const std::string &text) { return add(Type::number, text); }
    bool string(const std::string &text) { return add(Type::string, text); }
    static bool binary(const nlohmann::json::binary_t &) { return false; }
    bool start_array(std::size_t) { return open(Type::array); }
    bool start_object(std::size_t) { return open(Type::object); }
    bool end_array() { return close(); }
    bool end_object() { return close(); }

    bool key(const std::string &name)
    {
        name_ = name;
        return true;
    }

    // A syntax error reads "...: syntax error while parsing value - CAUSE; last read: 'INPUT'". The input may be
    // secret.
    bool parse_error(std::size_t, const std::string &, const nlohmann::json::exception &error)
    {
        std::string_view cause = error.what();
        cause = cause.substr(0, cause.find("; last read"));
        const std::size_t dash = cause.find(" - ");
        fail(dash != std::string_view::npos ? cause.substr(dash + 3) : "a number is out of range");
    }

  private:
    using Type = JsonValue::Type;

    static constexpr std::size_t deepest = 64; // a JsonValue is destroyed recursively

    // The parser has not read beyond the bracket or the mistake that it reports.
    std::size_t position() const { return input_.rdbuf()->pubseekoff(0, std::ios::cur, std::ios::in); }

    [[noreturn]] void fail(std::string_view cause) const
    {
        const auto line = 1 + std::ranges::count(document_.substr(0, std::max<std::size_t>(position(), 1) - 1), '\n');
        throw JsonError("line " + std::to_string(line) + ": " + std::string(cause));
    }

    bool add(Type type, std::string text)
    {
        open_.back().children.push_back({type, std::exchange(name_, {}), std::move(text)});
        return true;
    }

    bool open(Type type)
    {
        if (open_.size() > deepest)
            fail("it is nested more than " + std::to_string(deepest) + " levels deep");
        open_.push_back({.type = type, .name = std::exchange(name_, {}), .source = document_.substr(position() - 1)});
        return true;
    }

    bool close()
    {
        JsonValue value = std::move(open_.back());
        open_.pop_back();
        value.source.remove_suffix(document_.size() - position());
        open_.back().children.push_back(std::move(value));
        return true;
    }

    std::string_view document_;
    std::istringstream input_;
    std::vector<JsonValue> open_ = std::vector<JsonValue>(1); // the first one receives the document's value
    std::string name_;                                        // of the next value
};

// The result points into the document. Throws JsonError.
inline JsonValue read_json(std::string_view document)
{
    return JsonReader(document, std::string(document)).read(0, false);
}

// A server may echo a value that it has cut in the middle of a character, or answer in Latin-1. nlohmann refuses both,
// and the request would be repeated although it has succeeded. Only ASCII text is then read correctly.
inline JsonValue read_json_response(std::string_view document)
try {
    return read_json(document);
} catch (const JsonError &) {
    std::string masked(document);
    for (std::size_t at = masked.find_first_of("{["); at < masked.size(); ++at) {
        if (static_cast<unsigned char>(masked[at]) > 0x7F)
            masked[at] = '?';
        else if (document.substr(at).starts_with("\\ud") || document.substr(at).starts_with("\\uD"))
            masked[at + 2] = '0';
    }
    return JsonReader(document, masked).read(0, false);
}

// Where the text begins after blank lines, and lines that start with # or //.
inline std::size_t end_of_leading_comments(std::string_view text)
{
    std::size_t at = 0;
    while ((at = text.find_first_not_of(" \t\r\n", at)) != std::string_view::npos &&
           (text[at] == '#' || text.substr(at).starts_with("//")))
        at = text.find_first_of("\r\n", at);
    return std::min(at, text.size());
}

// For a file that people edit, which may have comments. `what` is a plural. Throws OptionError.
inline JsonValue read_json_file(std::string_view text, const std::string &what, const std::string &hint)
try {
    return JsonReader(text, std::string(text)).read(end_of_leading_comments(text), true);
} catch (const JsonError &error) {
    throw relay::OptionError(what + " are not valid JSON: " + error.what(), hint);
}

} // namespace outbox
