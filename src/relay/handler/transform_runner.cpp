#include "relay/handler/transform_runner.hpp"

#include "relay/handler/failure.hpp"
#include "relay/handler/sandbox.hpp"
#include "relay/handler/transform_bodies.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::relay {

namespace {

using Clock = std::chrono::steady_clock;

// No call starts after a run has reached one of these.
constexpr std::chrono::milliseconds run_time{20};
constexpr std::size_t run_bytes = 1 << 20;
constexpr std::size_t run_results = 1000;

// The executor, unlike a direct call, handles sets and strict functions, and inlines SQL functions. Server regime.
SPIPlanPtr prepare_call(const char *function)
{
    std::array<Oid, 2> types{JSONBOID, TEXTOID};
    SPIPlanPtr plan = SPI_prepare_cursor(psprintf("SELECT %s($1, $2)", function), std::tuple_size_v<decltype(types)>,
                                         types.data(), CURSOR_OPT_GENERIC_PLAN);
    if (plan == nullptr)
        elog(ERROR, "could not prepare the call of %s", function);
    return plan;
}

// Server regime.
std::span<std::string_view> execute(SPIPlanPtr plan, const TransformCall &call)
{
    pg::cancel_user_code_after(call.transform->timeout);
    ParamListInfo arguments = makeParamList(2);
    arguments->params[0] = {.value = jsonb_datum(call.envelope), .ptype = JSONBOID};
    arguments->params[1] = {.value = PointerGetDatum(cstring_to_text_with_len(
                                call.destination.data(), static_cast<int>(call.destination.size()))),
                            .ptype = TEXTOID};
    const int nest_level = NewGUCNestLevel();
    PushActiveSnapshot(GetTransactionSnapshot());
    const std::span<std::string_view> bodies = execute_for_bodies(plan, arguments);
    pg::end_user_code_timeout();
    PopActiveSnapshot();
    AtEOXact_GUC(false, nest_level);
    // PostgreSQL 15 lets RESET transaction_read_only lift the restriction.
    if (TransactionIdIsValid(GetTopTransactionIdIfAny()))
        ereport(ERROR, errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION), errmsg("a transform must not write"),
                errhint("Use a handler to change data."));
    XactReadOnly = true;
    return bodies;
}

class Run {
  public:
    Run(std::span<const TransformCall> calls, TransformUse use) : calls_(calls), use_(use) {}

    void call_for_one_role();
    bool has_next() const;

    TransformResults results;
    std::optional<TransformFailure::Kind> kind_of_error; // that an error would have now; none: no transform's fault

  private:
    const TransformCall &next() const { return calls_[results.bodies.size()]; }
    void call_one_function();
    void keep(std::vector<std::string> bodies);

    std::span<const TransformCall> calls_;
    TransformUse use_;
    Clock::time_point began_ = Clock::now();
    std::size_t bytes_ = 0;
    std::size_t count_ = 0;
};

bool Run::has_next() const
{
    return results.bodies.size() < calls_.size() && !stop_requested() &&
           (results.bodies.empty() || (Clock::now() - began_ < run_time && bytes_ < run_bytes && count_ < run_results));
}

// A transaction serves one role, because PL/pgSQL checks the privilege to execute a function only once in each.
void Run::call_for_one_role()
{
    const std::string &role = next().transform->role;
    XactReadOnly = true;
    while (has_next() && next().transform->role == role)
        call_one_function();
}

// Makes the next calls that have the same function and role.
void Run::call_one_function()
{
    const HandlerOptions &options = *next().transform;
    kind_of_error = TransformFailure::Kind::unusable;
    const Handler transform = find_transform(options, use_);
    const Cancellable cancellable;
    const pg::Caller worker = pg::call([&] { return enter_sandbox(transform.role, options.timeout); });
    pg::call([] { SPI_connect(); });
    SPIPlanPtr plan = pg::call([&] { return prepare_call(transform.name.c_str()); });
    MemoryContext per_call = pg::call(
        [] { return AllocSetContextCreate(CurrentMemoryContext, "outbox transform call", ALLOCSET_DEFAULT_SIZES); });
    kind_of_error = TransformFailure::Kind::error;
    do {
        MemoryContextSwitchTo(per_call);
        const std::span<std::string_view> views = pg::call([&] { return execute(plan, next()); });
        std::vector<std::string> bodies(views.begin(), views.end());
        if (pg::has_user_code_timed_out()) // the function has caught the cancellation
            throw pg::Error("the call took too long", ERRCODE_QUERY_CANCELED);
        pg::call([&] {
            MemoryContextSwitchTo(per_call); // SPI has switched to its own
            reset_session();
            MemoryContextReset(per_call);
        });
        keep(std::move(bodies));
    } while (has_next() && *next().transform == options);
    kind_of_error.reset();
    pg::call([&] {
        SPI_finish();
        leave_sandbox(worker);
    });
}

void Run::keep(std::vector<std::string> bodies)
{
    for (const std::string &body : bodies)
        bytes_ += body.size();
    count_ += bodies.size();
    results.bodies.push_back(std::move(bodies));
}

} // namespace

TransformResults run_transforms(std::span<const TransformCall> calls, TransformUse use)
{
    Run run(calls, use);
    std::optional<pg::Error> failed;
    try {
        while (run.has_next())
            in_transaction("running a transform", [&] { run.call_for_one_role(); });
        return std::move(run.results);
    } catch (const pg::Error &error) {
        if (!run.kind_of_error && run.results.bodies.empty() && !stop_requested())
            throw;
        failed = error;
    }
    release_advisory_locks_after_error();
    if (!run.kind_of_error || stop_requested()) // the results do not depend on the commit
        return std::move(run.results);
    restart_if_plans_are_stale(*failed, std::chrono::minutes(10)); // a restart interrupts all webhooks
    HandlerFailure failure = failure_of("transform", *failed);
    using Kind = TransformFailure::Kind;
    const Kind kind = failure.timed_out ? Kind::timeout : failure.permanent ? Kind::unfit : *run.kind_of_error;
    run.results.failure = {kind, std::move(failure.error), std::move(failure.hint)};
    return std::move(run.results);
}

} // namespace outbox::relay
