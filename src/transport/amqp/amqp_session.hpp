// From nothing to a channel in confirm mode, within the target's connect_timeout.
#pragma once

#include "transport/error.hpp"
#include "transport/amqp/lease.hpp"
#include "transport/amqp/rabbitmq_c.hpp"
#include "transport/amqp/target.hpp"

#include <chrono>
#include <string>

namespace outbox::transport {

struct OpenSession {
    Connection connection;
    Lease lease = Lease::none;
    std::string lease_queue;         // the one that is held; empty: none
    bool exchange_unchecked = false; // the user may not ask whether it exists
};

// The broker has answered a request by closing the channel or the connection.
class Refused : public Error {
  public:
    Refused(const std::string &message, std::uint16_t reply_code, amqp_method_number_t request)
        : Error(Kind::closed, message, reply_code), request_(request)
    {
    }
    amqp_method_number_t request() const { return request_; }

  private:
    amqp_method_number_t request_;
};

// Connects to one of the target's endpoints, logs in, opens publish_channel, takes the lease, checks or declares the
// exchange, selects confirms. Throws Error, never with the password in its text; a second later if it is LeaseHeld.
OpenSession open_session(const Target &target, const Endpoint &endpoint);

// The next remote call has until then to be answered.
void limit_rpc(amqp_connection_state_t connection, std::chrono::steady_clock::time_point deadline);

// For an answer that closes the channel or the connection; `purpose` names what was refused.
[[noreturn]] void throw_refused(const std::string &purpose, const amqp_method_t &answer);

// For a status other than AMQP_STATUS_OK of a library call on an established connection.
[[noreturn]] void throw_lost(int status);

// The broker's own words: "404 NOT_FOUND - no exchange 'x' in vhost '/'".
std::string broker_text(std::uint16_t code, amqp_bytes_t text);

} // namespace outbox::transport
