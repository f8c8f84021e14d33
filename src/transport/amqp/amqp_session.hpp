// From nothing to a channel in confirm mode, within the target's connect_timeout.
#pragma once

#include "transport/error.hpp"
#include "transport/amqp/lease.hpp"
#include "transport/amqp/frame_stream.hpp"
#include "transport/amqp/target.hpp"

#include <chrono>
#include <string>

namespace outbox::transport {

struct OpenSession {
    std::unique_ptr<FrameStream> stream;
    Lease lease = Lease::none;
    std::string lease_queue;         // the one that is held; empty: none
    bool exchange_unchecked = false; // the user may not ask whether it exists
};

// The broker has answered a request by closing the channel or the connection.
class Refused : public Error {
  public:
    Refused(const std::string &message, std::uint16_t reply_code, amqp_method_number_t request, bool closes_connection)
        : Error(Kind::closed, message, reply_code), request_(request), closes_connection_(closes_connection)
    {
    }
    amqp_method_number_t request() const { return request_; }
    bool closes_connection() const { return closes_connection_; }

  private:
    amqp_method_number_t request_;
    bool closes_connection_;
};

struct NoAnswer : Error {
    NoAnswer() : Error(Kind::lost, "the broker did not answer within connect_timeout") {}
};

// Connects to one of the target's endpoints, logs in, opens publish_channel, takes the lease, checks or declares the
// exchange, selects confirms. Throws Error, never with the password in its text; a second later if it is LeaseHeld.
OpenSession open_session(const Target &target, const Endpoint &endpoint);

// After a refusal has closed publish_channel. Throws Error.
void reopen_channel(FrameStream &stream, std::chrono::steady_clock::time_point deadline);

// For an answer that closes the channel or the connection; `purpose` names what was refused.
[[noreturn]] void throw_refused(const std::string &purpose, const amqp_method_t &answer);

// Sends a request on publish_channel, and returns its reply. Throws Refused, in which `purpose` names it, or Error.
template <typename Fields>
amqp_method_t request(FrameStream &stream, amqp_method_number_t id, Fields fields,
                      std::chrono::steady_clock::time_point deadline, const std::string &purpose)
{
    const std::optional<amqp_method_t> reply = stream.call(publish_channel, id, fields, deadline);
    if (!reply)
        throw NoAnswer();
    if (reply->id != id + 1)
        throw_refused(purpose, *reply);
    return *reply;
}

// The broker's own words: "404 NOT_FOUND - no exchange 'x' in vhost '/'".
std::string broker_text(std::uint16_t code, amqp_bytes_t text);

} // namespace outbox::transport
