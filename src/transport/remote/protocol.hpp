// What a lane and its sender say to each other.
//
// Each side begins with `hello`. The lane then sends one of the `open` frames, and the sender answers `opened` or
// `failure`. From then on the sender writes a frame at least once per heartbeat_interval. `failure` is its last.
#pragma once

#include "transport/error.hpp"
#include "transport/http/http_client.hpp"
#include "transport/module_target.hpp"
#include "transport/remote/wire.hpp"

namespace outbox::transport::remote {

// A package upgrade replaces the program under a running server, so change this number with any frame or layout.
// The frame header and `hello` must never change.
inline constexpr std::uint32_t protocol_version = 6;

inline constexpr int lane_descriptor = 3; // the socket, in the sender
inline constexpr std::chrono::seconds heartbeat_interval{1};

// Of a sender's frames, except for an inbox's. The sender cuts their texts to max_text_size, apart from a response body
// that is needed.
inline constexpr std::size_t max_reply_size = 8192 + max_bulk_response;
inline constexpr std::size_t max_text_size = 2000;

// Each comment lists the frame's values.
enum class FrameType : std::uint8_t {
    hello, // protocol_version

    // From the lane.
    open_publisher,      // ModuleTarget, whether it has read_credentials
    publish,             // Token, whether it is a run, a list of Message
    withdraw_unsent,     //
    credentials,         // their text
    credentials_failure, // message, hint
    open_http,           // HttpTarget
    body,                // BodyId, text. The requests of one event share it, until forget_body
    forget_body,         // BodyId
    request,             // Token, BodyId, HttpRequest
    open_consumer,       // ConsumerTarget, ConsumerState
    start,               // Deliveries may follow
    acknowledge,         // a list of Receipt
    cancel,              //
    drain,               // From now on, the state says whether the queue is drained
    close,               // The sender answers with its last state, and exits

    // From the sender.
    opened,            // whether the protocol has runs
    heartbeat,         //
    failure,           // Failure
    outcome,           // Outcome, its hint
    status,            // Status
    congestion,        // whether the lane should hold its messages back
    warning,           // message, hint
    wants_credentials, //
    response,          // HttpResponse
    delivery,          // Incoming
    consumer_state,    // ConsumerState
};

using BodyId = std::uint64_t;

struct HttpTarget {
    std::string proxy;
    std::string ca_file;
    std::string allowed_networks; // address_policy.hpp
    std::size_t max_connections = 0;
};

// An exception that has ended the sender.
struct Failure {
    enum class Cause : std::uint8_t {
        connection, // Error
        option,     // OptionError
        sender,     // any other
    };
    Cause cause = Cause::sender;
    Error::Kind kind = Error::Kind::lost;
    std::string message;
    std::string hint{};
    std::uint16_t reply_code = 0;
};

// The structured bindings stop compiling when a structure gets a member that its layout does not know.

template <>
struct Layout<Message> {
    static auto of(auto &message)
    {
        auto &[route, id, type, content, app, correlation, expiration, priority, time, headers, body, key] = message;
        return std::tie(route, id, type, content, app, correlation, expiration, priority, time, headers, body, key);
    }
};

template <>
struct Layout<Endpoint> {
    static auto of(auto &endpoint)
    {
        auto &[host, port, first_address] = endpoint;
        return std::tie(host, port, first_address);
    }
};

template <>
struct Layout<Tls> {
    static auto of(auto &tls)
    {
        auto &[verify, ca_file, cert_file, key_file] = tls;
        return std::tie(verify, ca_file, cert_file, key_file);
    }
};

template <>
struct Layout<ModuleTarget> {
    static auto of(auto &target)
    {
        auto &[endpoint, endpoints, tls, user, password, options, connect_timeout, confirm_timeout, heartbeat, max_size,
               open, warn, read_credentials] = target;
        return std::tie(endpoint, endpoints, tls, user, password, options, connect_timeout, confirm_timeout, heartbeat,
                        max_size);
    }
};

template <>
struct Layout<Outcome> {
    static auto of(auto &outcome)
    {
        auto &[kind, token, error, hint, messages] = outcome;
        return std::tie(kind, token, error, messages);
    }
};

// Only RabbitMQ has leases and queue depths.
template <>
struct Layout<Status> {
    static auto of(auto &status)
    {
        auto &[flow, detail, holds_lease, depths, risk] = status;
        return std::tie(flow, detail, risk);
    }
};

template <>
struct Layout<HttpTarget> {
    static auto of(auto &target)
    {
        auto &[proxy, ca_file, allowed_networks, max_connections] = target;
        return std::tie(proxy, ca_file, allowed_networks, max_connections);
    }
};

template <>
struct Layout<HttpIdentity> {
    static auto of(auto &identity)
    {
        auto &[pool, ca, certificate, key] = identity;
        return std::tie(pool, ca, certificate, key);
    }
};

// Only the module of SQS signs requests, and it has its own client.
template <>
struct Layout<HttpRequest> {
    static auto of(auto &request)
    {
        auto &[url, headers, body, timeout, method, needs_body, response_limit, may_cut_body, identity, signing] =
            request;
        return std::tie(url, headers, timeout, method, needs_body, response_limit, may_cut_body, identity);
    }
};

template <>
struct Layout<HttpResponse> {
    static auto of(auto &response)
    {
        auto &[token, status, error, excerpt, retry_after, duration, sent_nothing, ends_sender] = response;
        return std::tie(token, status, error, excerpt, retry_after, duration, sent_nothing);
    }
};

template <>
struct Layout<Failure> {
    static auto of(auto &failure)
    {
        auto &[cause, kind, message, hint, reply_code] = failure;
        return std::tie(cause, kind, message, hint, reply_code);
    }
};

} // namespace outbox::transport::remote
