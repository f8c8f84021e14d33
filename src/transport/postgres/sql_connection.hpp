// A connection to another PostgreSQL server that never waits for its socket. The module `libpq` implements it. Text is
// in UTF-8. Every method throws std::runtime_error. Only after an SqlError can the connection still be of use.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <stdexcept>
#include <string>
#include <vector>

namespace outbox::transport {

// The server has refused a statement.
class SqlError : public std::runtime_error {
  public:
    SqlError(const std::string &message, std::string code, bool quotes)
        : std::runtime_error(message), sqlstate(std::move(code)), may_quote_row(quotes)
    {
    }
    std::string sqlstate;
    bool may_quote_row;
};

class SqlConnection {
  public:
    using Row = std::vector<std::optional<std::string>>;
    struct Statement {
        std::string text;
        std::vector<std::string> arguments = {};
        std::function<void(Row)> take = {}; // empty: its rows are dropped
    };
    using Parameters = std::vector<std::pair<std::string, std::string>>;
    struct Target {
        std::string connection_string;
        // libpq's keywords, which override that string. Unknown keywords are ignored, and the last value wins.
        Parameters parameters;
        bool operator==(const Target &) const = default;
    };
    // What socket() must be ready for before the next call.
    enum class Wants : std::uint8_t { nothing, reading, writing, either };

    virtual ~SqlConnection() = default;
    // Continues connecting. The socket is first to be writable. This may look up a host name, which blocks.
    virtual Wants connect() = 0;
    // When the address that is being tried has had its time.
    virtual std::chrono::steady_clock::time_point connect_deadline() const = 0;
    // Gives that address up and starts with the next one, if there is one. The socket is then to be writable.
    virtual void skip_address() = 0;
    virtual bool used_password() const = 0;
    // Sends the statements in one round trip. Those after a failed one are not run. With the parameter
    // replication=true, it takes only one statement, without arguments.
    virtual void send(std::vector<Statement> statements) = 0;
    // Continues them, and passes on the rows that have arrived.
    virtual Wants receive() = 0;
    virtual int socket() const = 0;
};

// What the module's entry function returns.
struct Libpq {
    using Entry = const Libpq *(*)();
    SqlConnection *(*create)(const SqlConnection::Target &target);
    // The parameters that a connection string sets. Nothing: it is invalid. libpq's reason can quote the password.
    std::optional<SqlConnection::Parameters> (*parse)(const std::string &connection_string);
};

} // namespace outbox::transport
