#include "supervisor/former_primary.hpp"

#include "log/read/progress.hpp"
#include "pg/modules.hpp"
#include "pg/settings.hpp"
#include "transport/addresses.hpp"
#include "transport/postgres/sql_connection.hpp"
#include "worker/restore_mark.hpp"
#include "worker/worker.hpp"

#include <memory>

extern "C" {
#include "access/xlog.h"
#include "storage/latch.h"
}

namespace outbox::supervisor {

namespace {

using std::chrono::steady_clock;
using transport::SqlConnection;

constexpr std::chrono::minutes rivalry_time{1};
constexpr std::chrono::seconds answer_time{5};
constexpr std::chrono::seconds restart_time{5}; // a primary that has answered may be away for this long

// Calls `step` whenever the socket is ready for what it wants, until it wants nothing.
void drive(const SqlConnection &connection, steady_clock::time_point deadline, const auto &step)
{
    using Wants = SqlConnection::Wants;
    const std::uint32_t shown = relay::wait_event(relay::Wait::connection);
    for (Wants wants = Wants::writing; wants != Wants::nothing;) {
        if (steady_clock::now() > deadline || relay::stop_requested())
            throw std::runtime_error("it has not answered");
        const int ready =
            (wants != Wants::writing ? WL_SOCKET_READABLE : 0) | (wants != Wants::reading ? WL_SOCKET_WRITEABLE : 0);
        const int socket = connection.socket();
        if ((pg::call([&] {
                 return WaitLatchOrSocket(nullptr, ready | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, socket, 100, shown);
             }) &
             ready) != 0)
            wants = step();
        relay::attend_server();
    }
}

// Throws unless the upstream is a primary that still writes this server's history. After a failover, its address may
// lead to a standby, to the next primary, or to this server, which is the only one that shows the mark -1.
void require_former_primary(const std::string &upstream)
{
    const auto deadline = steady_clock::now() + answer_time;
    const transport::BoundResolver bounds(deadline);
    const auto create = reinterpret_cast<transport::Libpq::Entry>(pg::load_module("libpq"))()->create;
    // The standby's role may be allowed nothing but replication, and a password file knows it by that database.
    const std::unique_ptr<SqlConnection> connection(create({upstream,
                                                            {{"replication", "true"},
                                                             {"dbname", "replication"},
                                                             {"application_name", "outbox_relay"},
                                                             {"target_session_attrs", "primary"}}}));
    drive(*connection, deadline, [&] { return connection->connect(); });
    const auto ask = [&](const char *command) {
        SqlConnection::Row answer;
        connection->send({{command, {}, [&](SqlConnection::Row row) { answer = std::move(row); }}});
        drive(*connection, deadline, [&] { return connection->receive(); });
        return answer;
    };
    const SqlConnection::Row system = ask("IDENTIFY_SYSTEM");
    const std::uint64_t timeline = std::stoull(system.at(1).value());
    if (system.at(0) != std::to_string(GetSystemIdentifier()) || timeline > log::current_timeline())
        throw std::runtime_error("it is another system, or has a later timeline");
    // A standby that is restarted without standby.signal keeps its timeline.
    if (timeline == log::current_timeline() && ask("SHOW outbox_relay.restore_mark").at(0) == "-1")
        throw std::runtime_error("it is this server");
}

bool is_former_primary(const std::string &upstream)
try {
    require_former_primary(upstream);
    return true;
} catch (const std::exception &) {
    return false;
}

bool outlives_promotion(const std::string &upstream)
{
    if (upstream.empty() || !is_former_primary(upstream))
        return false;
    pg::warn("outbox_relay: holding all events because the former primary is still running",
             "Stop that server. If it runs for another minute, this one pauses as a copy.");
    const auto deadline = steady_clock::now() + rivalry_time;
    for (auto answered_at = steady_clock::now(); answered_at < deadline;) {
        relay::wait_for_latch(steady_clock::now() + std::chrono::seconds(1), relay::Wait::retry);
        if (is_former_primary(upstream))
            answered_at = steady_clock::now();
        else if (relay::stop_requested() || steady_clock::now() - answered_at > restart_time)
            return false;
        if (!pg::settings::pause_restored)
            return false;
    }
    return true;
}

} // namespace

void judge_promotion()
{
    if (!worker::is_promotion_undecided())
        return;
    const bool is_copy = pg::settings::pause_restored && outlives_promotion(worker::former_upstream());
    if (!relay::stop_requested())
        worker::decide_promotion(is_copy);
}

} // namespace outbox::supervisor
