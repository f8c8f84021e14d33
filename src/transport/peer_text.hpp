// An error from a broker can quote what it was sent, and pg_monitor can read a lane's errors.
#pragma once

#include <algorithm>
#include <cctype>
#include <string>
#include <string_view>

namespace outbox::transport {

// Where a quotation or a JSON value begins, or the line ends. The apostrophe in "can't" is neither.
inline std::size_t find_quotation(std::string_view text, std::size_t from = 0)
{
    for (;; ++from) {
        from = text.find_first_of("'\"`{[\n", from);
        if (from == std::string_view::npos || from == 0 || text[from] != '\'' ||
            std::isalpha(static_cast<unsigned char>(text[from - 1])) == 0)
            return from;
    }
}

// The start of the error, as printable ASCII. It keeps the first quotation only if that is one of `words`, which are
// known to be no data.
inline std::string without_quotations(std::string_view error, std::initializer_list<std::string_view> words = {})
{
    constexpr std::size_t longest = 500;
    std::size_t end = find_quotation(error);
    if (end != std::string_view::npos) {
        const std::size_t closing = error.find(error[end], end + 1);
        if (closing != std::string_view::npos &&
            std::ranges::count(words, error.substr(end + 1, closing - end - 1)) > 0)
            end = find_quotation(error, closing + 1);
    }
    std::string text(error.substr(0, std::min(end, longest)));
    std::ranges::replace_if(
        text, [](char c) { return c < ' ' || c > '~'; }, '?');
    return text.size() < error.size() && error[text.size()] != '\n' ? text + "..." : text;
}

} // namespace outbox::transport
