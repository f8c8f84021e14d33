#include "transport/redaction.hpp"

#include <algorithm>
#include <charconv>
#include <unordered_map>

namespace outbox::transport {

namespace {

constexpr std::size_t recognizable_run = 4;
constexpr std::size_t longest_explanation = 300;

// Also decodes what was encoded repeatedly. A % without two digits stays.
std::string fully_decoded(std::string_view text)
{
    std::string decoded;
    for (const char next : text) {
        decoded += next;
        while (decoded.size() >= 3 && decoded[decoded.size() - 3] == '%') {
            const char *end = decoded.data() + decoded.size();
            unsigned char byte = 0;
            if (std::from_chars(end - 2, end, byte, 16).ptr != end)
                break;
            decoded.resize(decoded.size() - 2);
            decoded.back() = static_cast<char>(byte);
        }
    }
    return decoded;
}

// A run of other characters becomes one question mark, so that their encoding does not matter.
std::string as_ascii_line(std::string_view text)
{
    std::string line;
    for (const unsigned char byte : fully_decoded(text)) {
        const char shown = byte > '~' ? '?' : std::max(static_cast<char>(byte), ' ');
        if ((shown != '?' && shown != ' ') || !line.ends_with(shown))
            line += shown;
    }
    return line;
}

// A form has + for a space, and base64url has - and _ for + and /. Servers also quote in another case.
std::string in_one_alphabet(std::string text)
{
    std::ranges::replace(text, ' ', '+');
    std::ranges::replace(text, '-', '+');
    std::ranges::replace(text, '_', '/');
    std::ranges::transform(text, text.begin(),
                           [](char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c; });
    return text;
}

// Which characters of the line belong to a run of a secret. The time is linear in the size of the secrets.
std::vector<bool> secret_places(const std::string &line, const std::vector<std::string> &secrets)
{
    const std::string text = in_one_alphabet(line);
    std::unordered_map<std::string_view, std::vector<std::size_t>> runs;
    for (std::size_t size = 1; size <= recognizable_run; ++size)
        for (std::size_t at = 0; at + size <= text.size(); ++at)
            runs[std::string_view(text).substr(at, size)].push_back(at);
    std::vector<bool> places(text.size());
    for (const std::string &given : secrets) {
        const std::string secret = in_one_alphabet(as_ascii_line(given));
        const std::size_t size = std::min(recognizable_run, secret.size());
        for (std::size_t at = 0; at + size <= secret.size(); ++at)
            if (const auto found = runs.extract(std::string_view(secret).substr(at, size)))
                for (const std::size_t place : found.mapped())
                    std::fill_n(places.begin() + static_cast<std::ptrdiff_t>(place), size, true);
    }
    return places;
}

} // namespace

std::string without_secrets(std::string_view text, const std::vector<std::string> &secrets)
{
    const std::string whole = as_ascii_line(text);
    const std::vector<bool> is_secret = secret_places(whole.substr(0, longest_explanation + recognizable_run), secrets);
    const std::string_view line = std::string_view(whole).substr(0, longest_explanation);
    constexpr std::string_view mark = "[redacted]";
    std::string shown;
    for (std::size_t begin = 0, end = 0; begin < line.size(); begin = end + 1) {
        bool hides = false;
        for (end = begin; end < line.size() && line[end] != ' '; ++end)
            hides |= is_secret[end] || line.substr(end).starts_with("&#"); // HTML escapes can break up every run
        if (!hides || !shown.ends_with(mark))
            shown.append(shown.empty() ? "" : " ").append(hides ? mark : line.substr(begin, end - begin));
    }
    return line.size() < whole.size() ? shown + "..." : shown;
}

} // namespace outbox::transport
