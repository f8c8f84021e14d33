#include "relay/handler/failure.hpp"

#include "base/handler_error.hpp"
#include "log/utf8.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "postmaster/interrupt.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

HandlerFailure failure_of(const std::string &noun, const pg::Error &error)
{
    constexpr std::size_t max_error_size = 2000;
    const bool timeout = error.sqlstate() == ERRCODE_QUERY_CANCELED;
    const std::string cause = timeout ? "canceled after " + noun + "_timeout" : error.what();
    HandlerFailure failure{.hint = timeout ? "Make the function faster, or raise the option \"" + noun + "_timeout\"."
                                           : error.hint(),
                           .permanent = error.sqlstate() == ERRCODE_STATEMENT_TOO_COMPLEX};
    in_transaction("recording a failure", [&] {
        const std::string_view message = pg::call([&] { return log::to_utf8(cause); });
        failure.error = handler_error_text(noun, message.substr(0, max_error_size), unpack_sql_state(error.sqlstate()));
    });
    return failure;
}

void release_advisory_locks_after_error()
{
    in_transaction("recording a failure", [] { pg::call([] { release_advisory_locks(); }); });
}

void restart_if_plans_are_stale(const pg::Error &error, std::chrono::milliseconds least_uptime)
{
    if (error.sqlstate() == ERRCODE_DATATYPE_MISMATCH &&
        TimestampDifferenceExceeds(MyStartTimestamp, GetCurrentTimestamp(), static_cast<int>(least_uptime.count())))
        ShutdownRequestPending = 1; // The keeper then has the launcher start a new process.
}

} // namespace outbox::relay
