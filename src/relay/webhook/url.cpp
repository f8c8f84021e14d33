#include "relay/webhook/url.hpp"

#include "base/percent_encoding.hpp"
#include "relay/message/header_templates.hpp"

#include <arpa/inet.h>

namespace outbox::webhook {

namespace {

constexpr std::size_t max_url = 2048;
constexpr std::string_view letters_and_digits = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

struct UrlParts {
    std::string_view scheme; // with ://
    std::string_view login;  // with the last @
    std::string_view host;   // with the port
    std::string_view rest;
};

UrlParts parts_of(std::string_view url)
{
    const std::size_t separator = url.find("://");
    const std::size_t begin = separator == std::string_view::npos ? 0 : separator + 3;
    const std::size_t end = std::min(url.find_first_of("/?#", begin), url.size());
    const std::string_view authority = url.substr(begin, end - begin);
    const std::size_t host = authority.rfind('@') + 1;
    return {url.substr(0, begin), authority.substr(0, host), authority.substr(host), url.substr(end)};
}

void append_encoding(std::string &encoded, std::string_view text, auto &&needs_encoding)
{
    for (const unsigned char byte : text)
        if (needs_encoding(byte))
            append_percent_encoded(encoded, byte);
        else
            encoded += static_cast<char>(byte);
}

bool is_letter_digit_or(unsigned char byte, std::string_view others)
{
    return letters_and_digits.find(static_cast<char>(byte)) != std::string_view::npos ||
           others.find(static_cast<char>(byte)) != std::string_view::npos;
}

// It may have a zone, as in [fe80::1%25eth0].
bool is_ipv6_literal(const std::string &host)
{
    in6_addr address{};
    return host.ends_with(']') && host.find(']') == host.size() - 1 && !host.ends_with("%]") &&
           !host.ends_with("%25]") &&
           inet_pton(AF_INET6, host.substr(1, host.find_first_of("%]") - 1).c_str(), &address) == 1;
}

// Letters of other scripts are converted by libcurl. Spaces, dashes and quotes beyond ASCII are mistakes of editors.
bool is_host_name(const std::string &host)
{
    const auto is_allowed = [](unsigned char byte) {
        return byte >= 0x80 ? byte != 0xC2 && byte != 0xE2 : is_letter_digit_or(byte, "-_.");
    };
    return std::ranges::all_of(host, is_allowed) && !host.starts_with('.') && host.find("..") == std::string::npos &&
           host.find("\uFEFF") == std::string::npos;
}

// A number with a leading zero is read as octal, so 10.0.0.010 would be another machine.
bool is_false_ipv4(const std::string &host)
{
    if (host.find_first_not_of("0123456789.") != std::string::npos)
        return false;
    in_addr address{};
    bool has_octal = false;
    for (std::size_t begin = 0, end = 0; end != std::string::npos; begin = end + 1) {
        end = host.find('.', begin);
        const std::string number = host.substr(begin, end - begin);
        has_octal |= number.starts_with('0') && !relay::whole_number_of(number, 7);
    }
    return has_octal || inet_aton(host.c_str(), &address) == 0;
}

} // namespace

// The address policy does not rely on this. It applies to the host as libcurl has parsed it.
std::string host_of_url(const std::string &url, const std::string &what)
{
    const auto require = [&](bool condition, const std::string &problem) {
        if (!condition)
            throw relay::OptionError("invalid " + what + ": " + problem,
                                     "Use a URL such as https://example.com/hooks.");
    };
    const UrlParts parts = parts_of(url);
    require(relay::is_one_of(relay::lowercase(std::string(parts.scheme)), {"http://", "https://"}),
            "the scheme must be http or https");
    require(url.size() <= max_url, "it is longer than " + std::to_string(max_url) + " bytes");
    require(!relay::has_ascii_control(url) && url.find_first_of(" \\") == std::string::npos,
            "spaces, backslashes and control characters must be percent-encoded");
    require(parts.login.find("%0") == std::string_view::npos && parts.login.find("%1") == std::string_view::npos,
            "a % in the login must be written as %25");
    std::string host(parts.host);
    if (const std::size_t colon = host.rfind(':'); colon != std::string::npos && !host.ends_with(']')) {
        require(relay::whole_number_of(host.substr(colon + 1), 65'535) > 0U,
                "the port must be a number from 1 to 65535");
        host.erase(colon);
    }
    require(!host.empty(), "it has no host");
    require(host.starts_with('[') ? is_ipv6_literal(host) : is_host_name(host),
            "the host must be a name, an IPv4 address, or an IPv6 address in brackets");
    require(!is_false_ipv4(host), "an IPv4 address must have four numbers up to 255, without leading zeros");
    return host;
}

std::string encoded_url(std::string_view url)
{
    const UrlParts parts = parts_of(url);
    std::string encoded(parts.scheme);
    if (!parts.login.empty()) {
        append_encoding(encoded, parts.login.substr(0, parts.login.size() - 1),
                        [](unsigned char byte) { return byte >= 0x80 || byte == '@'; });
        encoded += '@';
    }
    append_encoding(encoded.append(parts.host), parts.rest, [](unsigned char byte) { return byte >= 0x80; });
    return encoded;
}

bool is_https(const std::string &url)
{
    return relay::lowercase(url).starts_with("https://");
}

std::string origin_of(const std::string &url)
{
    UrlParts parts = parts_of(url);
    if (const std::string_view port = is_https(url) ? ":443" : ":80"; parts.host.ends_with(port))
        parts.host.remove_suffix(port.size());
    return relay::lowercase(std::string(parts.scheme).append(parts.host));
}

std::string with_target(std::string_view url, std::string_view target)
{
    const auto split_query = [](std::string_view text) {
        const std::size_t mark = std::min(text.find('?'), text.size());
        return std::pair(text.substr(0, mark), text.substr(std::min(mark + 1, text.size())));
    };
    auto [base, base_query] = split_query(url.substr(0, url.find('#')));
    const auto [path, query] = split_query(target);
    if (base.ends_with('/'))
        base.remove_suffix(1);
    std::string joined = std::string(base).append(path);
    if (!base_query.empty())
        joined.append("?").append(base_query);
    if (!query.empty())
        joined.append(base_query.empty() ? "?" : "&").append(query);
    return joined;
}

std::string url_component(std::string_view text)
{
    std::string encoded;
    append_encoding(encoded, text, [](unsigned char byte) { return !is_letter_digit_or(byte, "-._~"); });
    return encoded;
}

std::string header_value(std::string_view text)
{
    std::string encoded;
    append_encoding(encoded, text, [](unsigned char byte) { return byte <= ' ' || byte > '~' || byte == '%'; });
    return encoded;
}

} // namespace outbox::webhook
