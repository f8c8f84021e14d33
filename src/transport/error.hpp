// Why a connection to a broker is over, or never came to be.
#pragma once

#include <cstdint>
#include <stdexcept>
#include <string>

namespace outbox::transport {

class Error : public std::runtime_error {
  public:
    enum class Kind {
        unreachable, // could not resolve or connect, or the handshake did not end in time
        login,       // the broker refused user, password or vhost
        closed,      // the broker closed the channel or connection (missing exchange, access, precondition)
        unfit,       // it closed the channel over a message: it takes it from nobody, or not from this user
        leased,      // somebody else holds the target's lease
        lingering,   // the broker may not have noticed yet that an inbox's previous connection is broken
        lost,        // the connection broke, or heartbeats stopped
        hung_up,     // in a module: the broker closed or reset a working connection, without saying why
    };
    Error(Kind kind, const std::string &message, std::uint16_t reply_code = 0)
        : std::runtime_error(message), kind_(kind), reply_code_(reply_code)
    {
    }
    Kind kind() const { return kind_; }
    // The broker's, where it refused something that was asked of it: 403, 404, 406. 0: none.
    std::uint16_t reply_code() const { return reply_code_; }

  private:
    Kind kind_;
    std::uint16_t reply_code_;
};

} // namespace outbox::transport
