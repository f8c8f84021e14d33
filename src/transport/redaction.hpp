// Makes a peer's explanation safe to show, although it may quote a secret that it was sent. Plain C++.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace outbox::transport {

// The start of the text, percent-decoded, as one line of printable ASCII. Each word that has a part in four consecutive
// characters of a secret becomes "[redacted]", so a shortened or partly masked quotation is hidden too.
std::string without_secrets(std::string_view text, const std::vector<std::string> &secrets);

} // namespace outbox::transport
