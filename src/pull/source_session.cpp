#include "pull/source_session.hpp"

#include "base/option_error.hpp"
#include "pg/guard.hpp"
#include "pg/modules.hpp"
#include "pg/settings.hpp"
#include "relay/broker/credentials.hpp"
#include "transport/addresses.hpp"
#include "worker/waits.hpp"

extern "C" {
#include "miscadmin.h"
#include "storage/latch.h"
}

namespace outbox::pull {

namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

// For how long the source may be silent. It cancels a statement itself before that.
constexpr auto query_patience = 30s;
constexpr auto lookup_patience = 2s;

// - As in postgres_fdw, no function of another role is on the search path.
// - A source without an encoding would fail a whole read for one invalid byte, so those are checked here.
// - The source ends the transaction of a puller that has vanished, which releases its lease.
// - A mark that a crash loses only makes a duplicate, which the log refuses.
// - The statistics of a queue are always stale, and only an index scan skips its dead rows from then on.
//
// Its result changes with a restart or a crash, which resets the statistics. Before version 15, reading those is slow.
constexpr const char *configure = R"sql(
    SELECT pg_catalog.count(pg_catalog.set_config(name, value, true)), pg_catalog.pg_postmaster_start_time(),
           CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.>=) 150000
                THEN pg_catalog.pg_stat_get_bgwriter_stat_reset_time() END
      FROM (VALUES ('search_path', 'pg_catalog, pg_temp'), ('lock_timeout', '5s'),
                   ('client_encoding', CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'SQL_ASCII'
                                            THEN 'SQL_ASCII' ELSE 'UTF8' END),
                   ('statement_timeout', '25s'), ('transaction_timeout', '0'),
                   ('idle_in_transaction_session_timeout', '30s'), ('tcp_user_timeout', '30s'),
                   ('synchronous_commit', 'off'),
                   ('enable_seqscan', 'off'), ('enable_bitmapscan', 'off'), ('enable_hashjoin', 'off'),
                   ('enable_mergejoin', 'off'), ('jit', 'off'), ('max_parallel_workers_per_gather', '0'),
                   ('TimeZone', 'UTC'), ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('extra_float_digits', '3'),
                   ('bytea_output', 'hex')) AS wanted (name, value)
     WHERE pg_catalog.current_setting(name, true) IS NOT NULL)sql";

// A data exception, or damaged data. Other errors would hit any row.
bool concerns_one_value(const transport::SqlError &error)
{
    return error.sqlstate.starts_with("22") || error.sqlstate == "XX001";
}

template <typename F>
auto with_source_errors(const std::string &prefix, F &&call)
{
    try {
        return call();
    } catch (const transport::SqlError &error) {
        const std::string message = prefix + (error.may_quote_row ? "SQLSTATE " + error.sqlstate : error.what());
        const std::string hint = std::string("The source said: ") + error.what();
        if (error.sqlstate == "54000")
            throw GiantValue(message, hint);
        if (concerns_one_value(error))
            throw UnreadableValue(message, hint);
        throw SourceError(message, error.may_quote_row ? hint : "");
    } catch (const std::runtime_error &error) {
        throw SourceError(prefix + error.what());
    }
}

constexpr const char *query_failed = "a query failed at the source: ";

std::string printed_password(const std::string &command, const SourceSession::Attend &attend)
{
    const auto deadline = Clock::now() + std::chrono::milliseconds(pg::settings::connect_timeout);
    std::string password = relay::read_credentials_text({.file = {}, .command = command}, deadline, [&] {
        // The server would exit without unwinding, and so leave the command running.
        if (ProcDiePending)
            throw pg::Error("credentials_command: the session is ending", ERRCODE_ADMIN_SHUTDOWN);
        attend();
    });
    password.erase(password.find_last_not_of("\r\n") + 1);
    if (password.empty() || password.find('\n') != std::string::npos)
        throw relay::OptionError("credentials_command: the command did not print exactly one line",
                                 "It must print only the password. Send other output to its standard error.");
    return password;
}

} // namespace

SourceSession::SourceSession(const SourceLogin &login, Attend attend) : attend_(std::move(attend))
{
    transport::SqlConnection::Target target = login.target;
    if (!login.credentials_command.empty())
        target.parameters.emplace_back("password", printed_password(login.credentials_command, attend_));
    connect(target);
    if (login.requires_password && !connection_->used_password())
        throw SourceError("the source did not ask for the password",
                          "Require a password at the source, or let a superuser set password_required to false.");
}

void SourceSession::connect(const transport::SqlConnection::Target &target)
{
    const auto create = reinterpret_cast<transport::Libpq::Entry>(pg::load_module("libpq"))()->create;
    const auto step = [](const auto &call) {
        const transport::BoundResolver bounds(Clock::now() + lookup_patience);
        return with_source_errors("could not connect to the source: ", call);
    };
    connection_.reset(step([&] { return create(target); }));
    for (Wants wants = Wants::writing; wants != Wants::nothing;)
        if (wait(wants, connection_->connect_deadline())) {
            wants = step([&] { return connection_->connect(); });
        } else {
            step([&] { connection_->skip_address(); });
            wants = Wants::writing;
        }
}

// Behind a pooler, the connection can outlive a crash of the source, which may have taken back rows that were read.
void SourceSession::begin(std::vector<Statement> statements, Setup setup)
{
    const auto compare_start = [this](Row start) {
        if (!start_.empty() && start != start_)
            throw SourceError("the source has restarted");
        start_ = std::move(start);
    };
    if (setup == Setup::settings)
        statements.insert(statements.begin(), {configure, {}, compare_start});
    statements.insert(statements.begin(), {"BEGIN ISOLATION LEVEL READ COMMITTED"});
    exchange(std::move(statements));
}

void SourceSession::run(std::vector<Statement> statements, Setup setup)
{
    statements.push_back({"COMMIT"});
    std::exception_ptr failure; // the server must not be called inside a catch block
    try {
        return begin(std::move(statements), setup);
    } catch (const UnreadableValue &) {
        failure = std::current_exception();
    }
    exchange({{"ROLLBACK"}});
    std::rethrow_exception(failure);
}

std::vector<SourceSession::Row> SourceSession::select(const std::string &statement,
                                                      const std::vector<std::string> &arguments)
{
    std::vector<Row> rows;
    run({{statement, arguments, [&](Row row) { rows.push_back(std::move(row)); }}});
    return rows;
}

void SourceSession::exchange(std::vector<Statement> statements)
{
    with_source_errors(query_failed, [&] { connection_->send(std::move(statements)); });
    for (;;) {
        const Wants wants = with_source_errors(query_failed, [&] { return connection_->receive(); });
        if (wants == Wants::nothing)
            return;
        if (!wait(wants, Clock::now() + query_patience))
            throw SourceError("the source did not answer for " + std::to_string(query_patience.count()) + " seconds",
                              "A pooler needs one connection for each pulled table, and at least one more.");
    }
}

// False: the deadline has passed.
bool SourceSession::wait(Wants wants, Clock::time_point deadline)
{
    const int ready =
        (wants != Wants::writing ? WL_SOCKET_READABLE : 0) | (wants != Wants::reading ? WL_SOCKET_WRITEABLE : 0);
    const std::uint32_t shown = relay::wait_event(relay::Wait::connection);
    const int socket = connection_->socket();
    do {
        const long timeout = std::clamp<long>(transport::time_left(deadline).count(), 1, 1000);
        const int events = pg::call([&] {
            const int happened = WaitLatchOrSocket(MyLatch, ready | WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
                                                   socket, timeout, shown);
            ResetLatch(MyLatch);
            return happened;
        });
        attend_();
        if ((events & ready) != 0)
            return true;
    } while (Clock::now() < deadline);
    return false;
}

} // namespace outbox::pull
