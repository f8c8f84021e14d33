#include "relay/handler/transform_runner.hpp"

#include "pg/array.hpp"
#include "pg/encoding.hpp"
#include "pg/jsonb_size.hpp"
#include "relay/handler/failure.hpp"
#include "relay/handler/sandbox.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "access/detoast.h"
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

// Turns the results of a transform into bodies while it runs. A result may point into a TOAST table, so it is read
// under the call's snapshot and timeout. The limits apply before a result is fetched or printed.

void require_room(std::size_t size, std::size_t room)
{
    if (size > room)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the result is larger than %zu bytes", max_transform_bytes),
                errhint("Return less data for one event."));
}

const char *text_of_jsonb(Datum datum, std::size_t room)
{
    require_room(toast_raw_datum_size(datum) / pg::densest_text, room + VARHDRSZ);
    Jsonb *json = DatumGetJsonbP(datum);
    const std::size_t size = pg::least_text_size(json, room);
    require_room(size, room);
    return JsonbToCString(nullptr, &json->root, static_cast<int>(size));
}

const char *text_of(Datum datum, Oid type, std::size_t room)
{
    if (type == JSONBOID)
        return text_of_jsonb(datum, room);
    require_room(toast_raw_datum_size(datum) - VARHDRSZ, room);
    return TextDatumGetCString(datum);
}

struct Receiver {
    DestReceiver callbacks;
    MemoryContext memory;
    pg::Vector<std::string_view> bodies;
    std::size_t rows;
    std::size_t room;
};

bool receive(TupleTableSlot *row, DestReceiver *self)
{
    auto *receiver = reinterpret_cast<Receiver *>(self);
    if (++receiver->rows > max_transform_results)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the set has more than %zu rows", max_transform_results),
                errhint("Return fewer rows for one event."));
    bool is_null = false;
    const Datum result = slot_getattr(row, 1, &is_null);
    if (is_null)
        return true;
    MemoryContext executor = MemoryContextSwitchTo(receiver->memory);
    const std::string_view body =
        pg::to_utf8(text_of(result, TupleDescAttr(row->tts_tupleDescriptor, 0)->atttypid, receiver->room));
    require_room(body.size(), receiver->room);
    receiver->room -= body.size();
    receiver->bodies.push_back(body);
    MemoryContextSwitchTo(executor);
    return true;
}

// The plan returns one column of type jsonb, json or text. The bodies are in UTF-8 and in the caller's memory context,
// without the nulls. Raises program_limit_exceeded past the limits of relay/message/transform.hpp.
std::span<std::string_view> execute_for_bodies(SPIPlanPtr plan, ParamListInfo arguments)
{
    // SPI takes DestNone to mean that the query's result is unwanted.
    Receiver receiver{.callbacks = *None_Receiver, .memory = CurrentMemoryContext, .room = max_transform_bytes};
    receiver.callbacks.receiveSlot = receive;
    receiver.callbacks.mydest = DestTuplestore;
    const SPIExecuteOptions options{.params = arguments, .read_only = true, .dest = &receiver.callbacks};
    if (const int status = SPI_execute_plan_extended(plan, &options); status != SPI_OK_SELECT)
        elog(ERROR, "could not call a transform: %s", SPI_result_code_string(status));
    return {receiver.bodies.begin(), receiver.bodies.end()};
}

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
    require_trusted_owner(transform);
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
