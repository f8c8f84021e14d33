// Any text can be a password, also one that ends in a space, so a login is always tried as it was given. Only after the
// broker has refused it does the error point out what looks like a slip. It never quotes the user or the password.
#pragma once

#include "base/typed_json.hpp"

#include <string>
#include <string_view>

namespace outbox::transport {

// The end of a sentence about the text, or null.
inline const char *oddity_of(std::string_view text)
{
    if (text.empty())
        return nullptr;
    if (json_spaces.find(text.front()) != std::string_view::npos ||
        json_spaces.find(text.back()) != std::string_view::npos)
        return "starts or ends with whitespace";
    if (!looks_like_utf8(text))
        return "is not UTF-8";
    if (has_invisible_character(text))
        return "has an invisible character, such as a no-break space";
    if (is_enclosed(text) || has_typographic_quote(text))
        return "includes quotes or brackets";
    if (looks_like_json(text) && contains_any(text, {"\":"}))
        return "looks like JSON";
    if (has_unreplaced_variable(text))
        return "has a variable that was not replaced";
    if (contains_any(text, {" #", "\t#", " //", "\t//"}))
        return "seems to include a comment";
    return nullptr;
}

// A remark to append to the broker's refusal, or the empty string.
inline std::string login_doubt(std::string_view user, std::string_view password)
{
    if (const char *oddity = oddity_of(password))
        return std::string(" (the password ") + oddity + ")";
    if (const char *oddity = oddity_of(user))
        return std::string(" (the user name ") + oddity + ")";
    return "";
}

} // namespace outbox::transport
