// Concurrent HTTP requests that never block. The module `http` implements it in a sender, and RemoteHttp in a
// lane.
#pragma once

#include "transport/publisher.hpp"

#include <memory>

namespace outbox::transport {

// AWS Signature Version 4. A client must sign all of its requests or none, because it reuses its handles.
struct AwsSigning {
    std::string region;
    std::string service;
    std::string key_id;
    std::string secret;
};

// What a client shows and trusts. Requests share connections and TLS sessions only within one pool.
struct HttpIdentity {
    std::string pool;
    std::string ca; // these three: PEM, or empty. They are the same for all requests of a pool
    std::string certificate;
    std::string key;
};

inline bool has_body(std::string_view method)
{
    return method != "GET" && method != "DELETE";
}

inline constexpr std::size_t max_response = 65'536;       // bytes of headers and body
inline constexpr std::size_t max_bulk_response = 1 << 20; // the most that a request may allow instead
inline constexpr std::size_t excerpt_size = 256;

struct HttpRequest {
    std::string url;
    std::vector<std::string> headers; // "name: value"
    std::shared_ptr<const std::string> body;
    std::chrono::milliseconds timeout;
    std::string method = "POST";
    bool needs_body = false; // the excerpt is the whole body, and a response without it has failed
    std::size_t response_limit = max_response;
    bool may_cut_body = false; // the start of a body above the limit will do
    std::optional<HttpIdentity> identity{};
    std::optional<AwsSigning> signing{};
};

struct HttpResponse {
    Token token = 0;
    int status = 0; // 0: no final status with all its headers arrived
    std::string error;
    std::string excerpt; // the start of the body, in any encoding
    std::chrono::seconds retry_after{0};
    std::chrono::microseconds duration{0};
    bool sent_nothing = false; // no connection was made, so the receiver has not seen the request
    bool ends_sender = false;  // the request has no response because it makes the sender fail (remote/remote_http.hpp)

    bool succeeded() const { return status / 100 == 2; }
    // Empty if it has succeeded.
    std::string problem() const
    {
        return succeeded() || !error.empty() ? error : "HTTP status " + std::to_string(status);
    }
};

class HttpClient {
  public:
    struct Config {
        std::string proxy;
        std::string ca_file;
        std::function<bool(const std::string &host, const std::string &address)> permits; // address_policy.hpp
        std::size_t max_connections;
        // Called between connections, and must not throw. Before 7.87, libcurl parses the CA file for each, so one
        // advance() can take many seconds.
        std::function<void()> on_progress{};
    };
    using Factory = HttpClient *(*)(const Config &);

    virtual ~HttpClient() = default;
    virtual void post(HttpRequest request, Token token) = 0;
    // Does pending I/O and returns the finished requests. Call it when socket() is readable, and at next_deadline().
    virtual std::vector<HttpResponse> advance() = 0;
    virtual int socket() const = 0;
    virtual Clock::time_point next_deadline() const = 0;
};

} // namespace outbox::transport
