// amqp:// URLs, by the RabbitMQ URI specification (https://www.rabbitmq.com/docs/uri-spec), with one addition: several
// hosts, separated by commas, as the URLs of PostgreSQL's own clients have them.
#pragma once

#include "transport/endpoint.hpp"

#include <cstdint>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace outbox::transport {

// The query parameters that override settings.
struct UrlParameters {
    std::optional<int> heartbeat;          // seconds
    std::optional<int> connection_timeout; // milliseconds
    std::optional<std::string> ca_file;
    std::optional<std::string> cert_file;
    std::optional<std::string> key_file;
    std::optional<bool> verify;
    bool external_login = false; // by the client certificate
    bool operator==(const UrlParameters &) const = default;
};

struct AmqpUrl {
    std::string user = "guest";
    std::string password = "guest";
    std::vector<Endpoint> endpoints{{}}; // never empty; tried in this order
    std::string vhost = "/";
    bool tls = false; // amqps
    UrlParameters parameters{};
    bool user_is_secret = false; // it was read from a file, where it may be a misplaced password

    std::string shown_user() const { return user_is_secret ? "hidden" : user; }

    // For log lines and statistics: amqp(s)://user@host:port/vhost, percent-encoded, without the password, with
    // one of the endpoints.
    std::string redacted(const Endpoint &endpoint) const;
    bool operator==(const AmqpUrl &) const = default;
};

// What is wrong with a URL, without its password.
class UrlError : public std::invalid_argument {
  public:
    UrlError(const std::string &message, std::string hint) : std::invalid_argument(message), hint_(std::move(hint)) {}
    const std::string &hint() const { return hint_; }

  private:
    std::string hint_;
};

// Also takes Celery's spellings: pyamqp://, a path of "/" or "//" for the vhost "/", and several URLs joined by ";".
// Throws UrlError.
AmqpUrl parse_amqp_url(std::string_view text);

// Hosts with or without a port, separated by commas, as they stand in a URL. Throws UrlError.
std::vector<Endpoint> parse_endpoints(std::string_view text, std::uint16_t default_port);

inline constexpr std::uint16_t plain_port = 5672;
inline constexpr std::uint16_t tls_port = 5671;

} // namespace outbox::transport
