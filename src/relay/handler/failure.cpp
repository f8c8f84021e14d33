#include "relay/handler/failure.hpp"

#include "base/handler_error.hpp"
#include "log/causation.hpp"
#include "pg/encoding.hpp"
#include "pg/roles/user_code.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "postmaster/interrupt.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

HandlerFailure failure_of(const std::string &noun, const pg::Error &error)
{
    constexpr std::size_t max_error_size = 2000;
    // The codes rule out a cancellation or lack of memory, and an error that follows a caught one.
    const log::EventFault fault = std::exchange(log::event_fault, log::EventFault::none);
    const int category = ERRCODE_TO_CATEGORY(error.sqlstate());
    const bool is_unfit = fault == log::EventFault::conversion &&
                          (category == ERRCODE_DATA_EXCEPTION || category == ERRCODE_PROGRAM_LIMIT_EXCEEDED);
    HandlerFailure failure{
        .hint = error.hint(),
        .permanent = is_unfit || (fault == log::EventFault::loop && error.sqlstate() == ERRCODE_STATEMENT_TOO_COMPLEX),
        .timed_out = error.sqlstate() == ERRCODE_QUERY_CANCELED && pg::has_user_code_timed_out()};
    std::string cause = error.what();
    if (failure.timed_out && pg::has_transaction_timed_out()) {
        cause = "canceled after transaction_timeout";
        failure.hint = "Make the function faster, or raise the transaction_timeout that it or its role sets.";
    } else if (failure.timed_out) {
        cause = "canceled after " + noun + "_timeout";
        failure.hint = "Make the function faster, or raise the option \"" + noun + "_timeout\".";
    } else if (is_unfit) {
        cause = "the event cannot be converted to jsonb: " + cause;
        failure.hint =
            "A json column can hold values that jsonb cannot, such as \\u0000. Correct the row, and send its state "
            "with outbox.backfill(), or emit a corrected event. Discard the dead letter only after that has arrived.";
    }
    in_transaction("recording a failure", [&] {
        const std::string_view message = pg::call([&] { return pg::to_utf8(cause); });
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
