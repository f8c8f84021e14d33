// The URLs of a webhook and its token server. Errors never quote them, because they may be secret. Plain C++.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace outbox::webhook {

// Throws OptionError unless libcurl reads the encoded URL as it was meant. `what` names the URL in the message.
std::string host_of_url(const std::string &url, const std::string &what = "webhook URL");

// Percent-encodes the UTF-8 outside the host, which libcurl would send as it is, and each @ within a login.
std::string encoded_url(std::string_view url);

bool is_https(const std::string &url);

// The scheme, host and port, in lowercase and without a default port.
std::string origin_of(const std::string &url);

// Appends the path of `target` to that of the URL, and its query to the URL's query.
std::string with_target(std::string_view url, std::string_view target);

// Percent-encodes all but the unreserved characters of RFC 3986.
std::string url_component(std::string_view text);

// Percent-encodes what is not visible ASCII, so that an event's text can neither inject a header nor be misread.
std::string header_value(std::string_view text);

} // namespace outbox::webhook
