// A connection to the source. It waits on the process's latch, so a source that hangs delays no signal. C++ regime.
//
// A pooler may run each transaction in another session, and lend that session to the application in between. So
// nothing here outlasts a transaction: no setting, lock or prepared statement.
#pragma once

#include "transport/postgres/sql_connection.hpp"

#include <memory>

namespace outbox::pull {

// The session is of no more use. The text is in UTF-8. pg_monitor sees the message, but not the hint.
class SourceError : public std::runtime_error {
  public:
    explicit SourceError(const std::string &message, std::string hint = {})
        : std::runtime_error(message), hint_(std::move(hint))
    {
    }
    const std::string &hint() const { return hint_; }

  private:
    std::string hint_;
};

// The source cannot send a value, for example because it is damaged or has no UTF-8 form. The session remains usable.
class UnreadableValue : public SourceError {
  public:
    using SourceError::SourceError;
};

// The text of the value would exceed PostgreSQL's limit of 1 GB.
class GiantValue : public UnreadableValue {
  public:
    using UnreadableValue::UnreadableValue;
};

struct SourceLogin {
    transport::SqlConnection::Target target;
    bool requires_password = true;
    std::string credentials_command = {}; // prints the password; "": the target has it
    bool operator==(const SourceLogin &) const = default;
};

class SourceSession {
  public:
    using Row = transport::SqlConnection::Row;
    using Statement = transport::SqlConnection::Statement;
    // Called after each wait, at least once a second. It may throw to give up.
    using Attend = std::function<void()>;

    // All throw SourceError, pg::Error, and what `attend` throws. A credentials_command that fails is an OptionError.
    SourceSession(const SourceLogin &login, Attend attend);
    // Runs the statements in a transaction of their own. Those that take `nothing` must work with any settings, and
    // after a restart of the source.
    enum class Setup : std::uint8_t { settings, nothing };
    void run(std::vector<Statement> statements, Setup setup = Setup::settings);
    std::vector<Row> select(const std::string &statement, const std::vector<std::string> &arguments = {});
    // Starts a transaction with the statements, and leaves it open.
    void begin(std::vector<Statement> statements, Setup setup = Setup::settings);
    // Continues or ends that transaction.
    void exchange(std::vector<Statement> statements);

  private:
    using Wants = transport::SqlConnection::Wants;
    void connect(const transport::SqlConnection::Target &target);
    bool wait(Wants wants, std::chrono::steady_clock::time_point deadline);

    Attend attend_;
    std::unique_ptr<transport::SqlConnection> connection_;
    Row start_; // of the source's server
};

} // namespace outbox::pull
