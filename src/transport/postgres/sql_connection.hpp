// A connection to another PostgreSQL server that never waits for its socket. The module `libpq` implements it. Text is
// in UTF-8. Every method throws std::runtime_error, after which the connection is of no more use.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <stdexcept>
#include <string>
#include <vector>

namespace outbox::transport {

// An error of the server whose message may quote a row.
class SqlDataError : public std::runtime_error {
  public:
    SqlDataError(const std::string &message, std::string code) : std::runtime_error(message), sqlstate(std::move(code))
    {
    }
    std::string sqlstate;
};

class SqlConnection {
  public:
    using Row = std::vector<std::optional<std::string>>;
    // libpq's keywords and values. Unknown keywords are ignored, and the last value of a keyword wins.
    using Parameters = std::vector<std::pair<std::string, std::string>>;
    using Factory = SqlConnection *(*)(const Parameters &);
    // What socket() must be ready for before the next call.
    enum class Wants : std::uint8_t { nothing, reading, writing, either };

    virtual ~SqlConnection() = default;
    // Continues connecting. The socket is first to be writable. This may look up a host name, which blocks.
    virtual Wants connect() = 0;
    virtual bool used_password() const = 0;
    virtual void send(const std::string &statement, const std::vector<std::string> &arguments) = 0;
    // Continues that statement, and passes on the rows that have arrived.
    virtual Wants receive(const std::function<void(Row)> &take) = 0;
    virtual int socket() const = 0;
};

} // namespace outbox::transport
