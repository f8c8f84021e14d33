// JSON with secrets, as people type it. A parser's own error would quote the text, so json_mistake() names the cause
// instead. Everything is inline, because modules use it too.
#pragma once

#include "base/typed_text.hpp"

#include <algorithm>
#include <bit>
#include <cstdlib>
#include <string>
#include <string_view>

namespace outbox {

inline constexpr std::string_view json_spaces = " \t\r\n";

// Begins with a brace; a user's name does not.
inline bool looks_like_json(std::string_view text)
{
    const std::size_t first = text.find_first_not_of(json_spaces);
    return first != std::string_view::npos && text[first] == '{' && !is_utf16(text);
}

// Removes a byte order mark, and turns the comments above a JSON object into spaces, so that line numbers stay right.
// Other text keeps them: a user name may start with "#", and its password with a brace.
inline std::string blank_leading_comments(std::string_view text)
{
    if (constexpr std::string_view byte_order_mark = "\xEF\xBB\xBF"; text.starts_with(byte_order_mark))
        text.remove_prefix(byte_order_mark.size());
    std::string_view rest = text;
    const auto skip_to = [&](std::size_t position) { rest.remove_prefix(std::min(position, rest.size())); };
    for (;;) {
        skip_to(rest.find_first_not_of(json_spaces));
        if (rest.starts_with('#') || rest.starts_with("//"))
            skip_to(rest.find_first_of("\r\n"));
        else if (const std::size_t end = rest.find("*/"); rest.starts_with("/*") && end != std::string_view::npos)
            skip_to(end + 2);
        else
            break;
    }
    std::string result(text);
    if (rest.starts_with('{') && contains_any(rest, {":"}) && contains_any(rest, {"\""}))
        std::replace_if(
            result.begin(), result.end() - std::ssize(rest), [](char c) { return c != '\n'; }, ' ');
    return result;
}

// Reads the tokens of a text that starts with a brace, up to the first one that is wrong in a common way.
class JsonMistakeFinder {
  public:
    explicit JsonMistakeFinder(std::string_view text) : text_(text) {}

    // What the line has, or null.
    const char *find()
    {
        while ((position_ = text_.find_first_not_of(json_spaces, position_)) != std::string_view::npos)
            if (const char *mistake = take_token())
                return mistake;
        position_ = text_.find_last_not_of(json_spaces);
        return depth_ > 0 ? "no closing brace" : nullptr;
    }

    long line() const { return 1 + std::ranges::count(text_.substr(0, position_), '\n'); }

  private:
    static constexpr char value = 'v';

    const char *take_token()
    {
        const std::string_view rest = text_.substr(position_);
        const std::string_view non_ascii = rest.substr(0, std::countl_one(static_cast<unsigned char>(rest[0])));
        if (has_invisible_character(non_ascii))
            return "an invisible character, such as a no-break space";
        if (rest[0] == '\'' || has_typographic_quote(non_ascii))
            return "quotes other than plain double quotes";
        if (previous_ != ':' && (rest[0] == '#' || rest.starts_with("//") || rest.starts_with("/*")))
            return "a comment";
        if (previous_ != '\0' && depth_ == 0)
            return "text after the closing brace";
        if (rest.substr(0, 1).find_first_of("{}[]:,") == 0)
            return take_punctuation(rest[0]);
        if (previous_ == value)
            return "a missing comma or colon, or a double quote without a backslash inside a value";
        const char *mistake = rest[0] == '"' ? take_string() : take_word();
        previous_ = value;
        return mistake;
    }

    const char *take_punctuation(char mark)
    {
        const bool closes = mark == '}' || mark == ']';
        if (closes && previous_ == ',')
            return "a closing brace or bracket after a comma";
        if ((closes || mark == ',') && previous_ == ':')
            return "a name without a value";
        depth_ += static_cast<int>(mark == '{' || mark == '[') - static_cast<int>(closes);
        previous_ = closes ? value : mark;
        ++position_;
        return nullptr;
    }

    const char *take_string()
    {
        for (++position_; position_ < text_.size() && text_[position_] != '"'; ++position_) {
            if (static_cast<unsigned char>(text_[position_]) < ' ')
                return "a tab or line break inside double quotes";
            if (text_[position_] == '\\' && !starts_with_escape(text_.substr(++position_)))
                return "a backslash that must be doubled";
        }
        return position_++ < text_.size() ? nullptr : "no closing double quote";
    }

    const char *take_word()
    {
        const std::string word(text_.substr(position_, text_.find_first_of(" \t\r\n,]}", position_) - position_));
        if (word != "true" && word != "false" && word != "null" && !is_number(word))
            return previous_ == ':' ? "a value without double quotes" : "a name or value without double quotes";
        position_ += word.size();
        return nullptr;
    }

    static bool starts_with_escape(std::string_view text)
    {
        if (text.starts_with('u'))
            return text.size() > 4 && text.find_first_not_of("0123456789abcdefABCDEF", 1) > 4;
        return text.find_first_of("\"\\/bfnrt") == 0;
    }

    static bool is_number(const std::string &word)
    {
        const bool has_leading_zero = word.starts_with('0') && word.find_first_of("0123456789", 1) == 1;
        char *end = nullptr;
        std::strtod(word.c_str(), &end);
        return *end == '\0' && word.find_first_not_of("0123456789+-.eE") == std::string::npos && !has_leading_zero;
    }

    std::string_view text_;
    std::size_t position_ = 0;
    int depth_ = 0;
    char previous_ = '\0'; // a punctuation mark, or `value`
};

// A colon and the cause, to follow "not valid JSON". It is empty if the cause is not a common one.
inline std::string json_mistake(std::string_view text)
{
    if (!looks_like_utf8(text))
        return ": the text is not UTF-8";
    JsonMistakeFinder finder(text);
    const char *mistake = finder.find();
    return mistake == nullptr ? "" : ": line " + std::to_string(finder.line()) + " has " + mistake;
}

} // namespace outbox
