// A session on the source. It waits on the process's latch, so a source that hangs delays no signal. C++ regime.
#pragma once

#include "pull/pull_plan.hpp"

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

class SourceSession {
  public:
    using Row = transport::SqlConnection::Row;
    // Called after each wait, at least once a second. It may throw to give up.
    using Attend = std::function<void()>;

    // All throw SourceError, pg::Error, and what `attend` throws.
    SourceSession(const Plan &plan, Attend attend);
    void run(const std::string &statement, const std::vector<std::string> &arguments,
             const std::function<void(Row)> &take);
    std::vector<Row> select(const std::string &statement, const std::vector<std::string> &arguments = {});

  private:
    using Wants = transport::SqlConnection::Wants;
    void connect(const Plan &plan);
    void wait(Wants wants, std::chrono::seconds patience);

    Attend attend_;
    std::unique_ptr<transport::SqlConnection> connection_;
};

} // namespace outbox::pull
