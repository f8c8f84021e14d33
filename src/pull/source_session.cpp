#include "pull/source_session.hpp"

#include "pg/guard.hpp"
#include "pg/modules.hpp"
#include "transport/addresses.hpp"
#include "worker/waits.hpp"

extern "C" {
#include "storage/latch.h"
}

namespace outbox::pull {

namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

// For how long the source may be silent. It cancels a statement itself before that.
constexpr auto connect_patience = 10s;
constexpr auto query_patience = 30s;
constexpr auto lookup_patience = 2s;

// - As in postgres_fdw, no function of another role is on the search path.
// - A source without an encoding would fail a whole read for one invalid byte, so those are checked here.
// - The source ends a session whose puller has vanished, which releases its advisory lock.
// - A mark that a crash loses only makes a duplicate, which the log refuses.
// - The statistics of a queue are always stale, and only an index scan skips its dead rows from then on.
constexpr const char *configure = R"sql(
    SELECT pg_catalog.set_config(name, value, false)
      FROM (VALUES ('search_path', 'pg_catalog, pg_temp'), ('lock_timeout', '5s'),
                   ('client_encoding', CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'SQL_ASCII'
                                            THEN 'SQL_ASCII' ELSE 'UTF8' END),
                   ('statement_timeout', '25s'), ('idle_session_timeout', '30s'), ('tcp_keepalives_idle', '15'),
                   ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3'), ('tcp_user_timeout', '30s'),
                   ('synchronous_commit', 'off'), ('default_transaction_isolation', 'read committed'),
                   ('enable_seqscan', 'off'), ('enable_bitmapscan', 'off'), ('enable_hashjoin', 'off'),
                   ('enable_mergejoin', 'off'), ('jit', 'off'), ('max_parallel_workers_per_gather', '0'),
                   ('TimeZone', 'UTC'), ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('extra_float_digits', '3'),
                   ('bytea_output', 'hex')) AS wanted (name, value)
     WHERE pg_catalog.current_setting(name, true) IS NOT NULL)sql";

template <typename F>
auto with_source_errors(const char *prefix, F &&call)
{
    try {
        return call();
    } catch (const transport::SqlDataError &error) {
        throw SourceError(prefix + ("SQLSTATE " + error.sqlstate), std::string("The source said: ") + error.what());
    } catch (const std::runtime_error &error) {
        throw SourceError(prefix + std::string(error.what()));
    }
}

} // namespace

SourceSession::SourceSession(const Plan &plan, Attend attend) : attend_(std::move(attend))
{
    connect(plan);
    if (plan.requires_password && !connection_->used_password())
        throw SourceError("the source did not ask for the password",
                          "Require a password at the source, or let a superuser set password_required to false.");
    select(configure);
}

void SourceSession::connect(const Plan &plan)
{
    const auto create = reinterpret_cast<transport::SqlConnection::Factory>(pg::load_module("libpq"));
    const auto step = [](const auto &call) {
        const transport::BoundResolver bounds(Clock::now() + lookup_patience);
        return with_source_errors("could not connect to the source: ", call);
    };
    connection_.reset(step([&] { return create(plan.parameters); }));
    for (Wants wants = Wants::writing; wants != Wants::nothing; wants = step([&] { return connection_->connect(); }))
        wait(wants, connect_patience);
}

void SourceSession::run(const std::string &statement, const std::vector<std::string> &arguments,
                        const std::function<void(Row)> &take)
{
    constexpr const char *prefix = "a query failed at the source: ";
    with_source_errors(prefix, [&] { connection_->send(statement, arguments); });
    for (;;) {
        const Wants wants = with_source_errors(prefix, [&] { return connection_->receive(take); });
        if (wants == Wants::nothing)
            return;
        wait(wants, query_patience);
    }
}

std::vector<SourceSession::Row> SourceSession::select(const std::string &statement,
                                                      const std::vector<std::string> &arguments)
{
    std::vector<Row> rows;
    run(statement, arguments, [&](Row row) { rows.push_back(std::move(row)); });
    return rows;
}

void SourceSession::wait(Wants wants, std::chrono::seconds patience)
{
    const int ready =
        (wants != Wants::writing ? WL_SOCKET_READABLE : 0) | (wants != Wants::reading ? WL_SOCKET_WRITEABLE : 0);
    const std::uint32_t shown = relay::wait_event(relay::Wait::connection);
    const int socket = connection_->socket();
    for (const auto deadline = Clock::now() + patience; Clock::now() < deadline;) {
        const int events = pg::call([&] {
            const int happened = WaitLatchOrSocket(MyLatch, ready | WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
                                                   socket, 1000, shown);
            ResetLatch(MyLatch);
            return happened;
        });
        attend_();
        if ((events & ready) != 0)
            return;
    }
    throw SourceError("the source did not answer for " + std::to_string(patience.count()) + " seconds");
}

} // namespace outbox::pull
