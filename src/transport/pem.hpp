// Certificates and keys that are given as values. Errors quote none of the text.
#pragma once

#include <chrono>
#include <string>

namespace outbox::transport {

// Both throw OptionError unless a TLS client would accept the text.
void check_client_certificate(const std::string &chain, const std::string &key);
void check_authorities(const std::string &certificates);

// Of the first certificate. The latest time if it cannot be read.
std::chrono::sys_seconds expiry_of(const std::string &chain);
// How long the first certificate is valid in all. Zero if it cannot be read.
std::chrono::seconds lifetime_of(const std::string &chain);

} // namespace outbox::transport
