// outbox.receive() and outbox.ack_events(). Any role may call them, because the relay names the role that it serves.
#include "base/handler_error.hpp"
#include "consumer/acknowledge.hpp"
#include "consumer/receive.hpp"
#include "log/event_columns.hpp"
#include "log/unix_time.hpp"
#include "log/utf8.hpp"
#include "log/uuid_text.hpp"
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/query.hpp"
#include "relay/message/replayed.hpp"

extern "C" {
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"
#include "utils/uuid.h"
#include "utils/xid8.h"
}

OUTBOX_SQL_FUNCTION(outbox_receive)
OUTBOX_SQL_FUNCTION(outbox_ack_events)

namespace outbox::consumer {

namespace {

constexpr int most_events = 10'000;
constexpr int most_event_ids = 100'000; // a join may repeat its events
// The caller's snapshot keeps VACUUM from removing rows for that long.
constexpr std::chrono::seconds longest_wait{60};
constexpr std::size_t max_error_size = 2000;
constexpr const char *sqlstate_of_a_client = "38000"; // external_routine_exception

// Server regime, like all functions up to store_batch().
std::size_t max_events_argument(int32 value)
{
    if (value < 1 || value > most_events)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid value for max_events: %d", value),
                errhint("Use a number from 1 to %d.", most_events));
    return static_cast<std::size_t>(value);
}

Clock::duration wait_argument(Datum interval)
{
    const std::chrono::duration<double> wait(
        DatumGetFloat8(DirectFunctionCall2(interval_part, CStringGetTextDatum("epoch"), interval)));
    if (wait.count() < 0 || wait > longest_wait)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("invalid value for wait: %s", DatumGetCString(DirectFunctionCall1(interval_out, interval))),
                errhint("Use 0 to %d seconds, and call outbox.receive() again in a new transaction.",
                        static_cast<int>(longest_wait.count())));
    return std::chrono::duration_cast<Clock::duration>(wait);
}

// Null is no IDs, because that is what array_agg() makes of no rows.
std::span<const pg_uuid_t> event_ids_argument(NullableDatum argument)
{
    if (argument.isnull)
        return {};
    ArrayType *array = DatumGetArrayTypeP(argument.value);
    const int count = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
    if (count > most_event_ids)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("event_ids has %d elements, but the limit is %d", count, most_event_ids),
                errhint("Name each event of the batch at most once."));
    if (array_contains_nulls(array))
        ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("event_ids must not contain nulls"),
                errhint("Pass the event_id of each event that was handled."));
    return {reinterpret_cast<const pg_uuid_t *>(ARR_DATA_PTR(array)), static_cast<std::size_t>(count)};
}

char *in_database_encoding(std::string_view utf8)
{
    const std::string_view text = log::from_utf8(utf8);
    return pnstrdup(text.data(), text.size());
}

// For the text that write_uuid_text() makes. uuid_in() would take about 3% of a client's time on the server.
pg_uuid_t uuid_of(std::string_view text)
{
    std::array<char, std::size_t{2} * UUID_LEN> digits{};
    std::size_t count = 0;
    for (const char each : text)
        if (each != '-' && count < digits.size())
            digits[count++] = each;
    pg_uuid_t uuid;
    hex_decode(digits.data(), digits.size(), reinterpret_cast<char *>(uuid.data));
    return uuid;
}

Datum headers_of(const log::EventView &event, bool is_late)
{
    const auto parse = [](const char *json) { return DirectFunctionCall1(jsonb_in, CStringGetDatum(json)); };
    const Datum own = parse(in_database_encoding(event.headers.value_or("{}")));
    return is_late ? DirectFunctionCall2(jsonb_concat, own, parse(R"({"outbox-late": true})")) : own;
}

// The column `slice` stays null, because a parked event has none.
void store_event(ReturnSetInfo *result, const log::EventColumns &columns, const log::EventView &event, bool is_late)
{
    using log::Column;
    const auto count = static_cast<std::size_t>(result->setDesc->natts);
    auto *values = static_cast<Datum *>(palloc0(count * sizeof(Datum)));
    auto *nulls = static_cast<bool *>(palloc(count * sizeof(bool)));
    std::fill_n(nulls, count, true);
    const auto set = [&](Column column, Datum value) {
        values[columns.place(column)] = value;
        nulls[columns.place(column)] = false;
    };
    const std::pair<Column, std::optional<std::string_view>> texts[] = {{Column::event_type, event.event_type},
                                                                        {Column::entity_type, event.entity_type},
                                                                        {Column::entity_id, event.entity_id},
                                                                        {Column::ordering_key, event.ordering_key},
                                                                        {Column::payload, event.payload},
                                                                        {Column::workspace_id, event.workspace_id},
                                                                        {Column::project_id, event.project_id},
                                                                        {Column::initiator_id, event.initiator_id},
                                                                        {Column::initiator_type, event.initiator_type},
                                                                        {Column::schema_version, event.schema_version}};
    for (const auto &[column, utf8] : texts)
        if (utf8) {
            const std::string_view text = log::from_utf8(*utf8);
            set(column, PointerGetDatum(cstring_to_text_with_len(text.data(), static_cast<int>(text.size()))));
        }
    set(Column::id, Int64GetDatum(event.id.value));
    set(Column::xid, FullTransactionIdGetDatum(FullTransactionIdFromU64(event.xid)));
    const pg_uuid_t event_id = uuid_of(event.event_id);
    set(Column::event_id, UUIDPGetDatum(&event_id));
    if (event.headers || is_late)
        set(Column::headers, headers_of(event, is_late));
    set(Column::created_at, TimestampTzGetDatum(event.created_at - log::to_unix_microseconds(0)));
    tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

void store_batch(FunctionCallInfo fcinfo, const Batch &batch)
{
    auto *result = reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo);
    const auto columns = pg::call([&] { return log::EventColumns::of(result->setDesc); });
    for (const Delivery &delivery : batch.deliveries) {
        const log::EventView &stored = *delivery.event;
        const log::EventView event = relay::as_original(stored);
        pg::call([&] { store_event(result, columns, event, delivery.row.late); });
    }
}

std::string text_of(const pg_uuid_t &uuid)
{
    std::string text(log::uuid_text_size, '\0');
    log::write_uuid_text(text.data(), uuid.data);
    return text;
}

// The message of an exception can be null, as in Java.
std::string error_argument(FunctionCallInfo fcinfo, int number)
{
    const std::string message = PG_ARGISNULL(number) ? "no message" : pg::utf8(pg::text_argument(fcinfo, number));
    return handler_error_text("handler", message.substr(0, max_error_size), sqlstate_of_a_client);
}

void require_writable_transaction()
{
    PreventCommandIfReadOnly("outbox.receive()");
    pg::require_new_snapshots("outbox.receive", "It must see what the lane's previous client has acknowledged.");
}

// Before the update, a client's loop goes on at its usual pace, as with a paused relay.
void wait_without_events(Clock::duration wait)
{
    ereport(NOTICE, errmsg("%s", pg::describe_pending_update()));
    DirectFunctionCall1(pg_sleep, Float8GetDatum(std::chrono::duration<double>(wait).count()));
}

} // namespace

} // namespace outbox::consumer

Datum outbox_receive(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "max_events", "wait"});
    consumer::require_writable_transaction();
    const std::size_t max_events = consumer::max_events_argument(PG_GETARG_INT32(1));
    const auto wait = consumer::wait_argument(PG_GETARG_DATUM(2));
    pg::compat::init_materialized_srf(fcinfo);
    if (pg::is_update_pending()) {
        consumer::wait_without_events(wait);
        PG_RETURN_VOID();
    }
    pg::entry([&] {
        if (const consumer::Batch *batch =
                consumer::receive(pg::text_argument(fcinfo, 0), max_events, wait, consumer::watch_statement(fcinfo))) {
            consumer::store_batch(fcinfo, *batch);
            consumer::end_at_commit_if_hidden(*batch);
        }
    });
    PG_RETURN_VOID();
}

Datum outbox_ack_events(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay"});
    const std::span<const pg_uuid_t> event_ids = consumer::event_ids_argument(fcinfo->args[1]);
    // receive() has returned no event, and a loop may acknowledge that.
    if (pg::is_update_pending() && event_ids.empty() && PG_ARGISNULL(2))
        PG_RETURN_INT32(0);
    pg::require_current_catalog();
    PG_RETURN_INT32(static_cast<int32>(pg::entry([&] {
        consumer::NamedEvents named;
        std::ranges::transform(event_ids, std::back_inserter(named.handled), consumer::text_of);
        if (!PG_ARGISNULL(2))
            named.failed = consumer::text_of(*PG_GETARG_UUID_P(2));
        if (named.failed || !PG_ARGISNULL(3))
            named.error = consumer::error_argument(fcinfo, 3);
        return consumer::ack_events(pg::text_argument(fcinfo, 0), named);
    })));
}
