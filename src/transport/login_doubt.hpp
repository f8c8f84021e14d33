// Any text can be a password, also one that ends in a space, so a login is always tried as it was given. A warning at
// the call, and the error after a refusal, point out what looks like a slip. They never quote the user or the password.
#pragma once

#include "base/typed_json.hpp"

#include <string>
#include <string_view>

namespace outbox::transport {

inline constexpr const char *invisible_oddity = "has an invisible character, such as a no-break space";
inline constexpr const char *variable_oddity = "has a variable that was not replaced";
inline constexpr const char *oddity_hint = "It is used as it was given. If that is a mistake, set it again.";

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
        return invisible_oddity;
    if (is_enclosed(text) || has_typographic_quote(text))
        return "includes quotes or brackets";
    if (looks_like_json(text) && contains_any(text, {"\":"}))
        return "looks like JSON";
    if (has_unreplaced_variable(text))
        return variable_oddity;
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
