// A replay appends copies of events. They have new ids, so lanes, verify and retention treat them like any other event.
#include "jobs/job.hpp"
#include "log/write/append.hpp"
#include "log/read/event_sink.hpp"
#include "log/read/event_stream.hpp"
#include "relay/message/replayed.hpp"

#include <span>

extern "C" {
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
}

namespace outbox::jobs {

namespace {

constexpr std::size_t chunk_bytes = std::size_t{4} * 1024 * 1024;

constexpr const char *copies_query = R"sql(
SELECT event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id, project_id, initiator_id, initiator_type,
       schema_version,
       coalesce(headers, '{}') || $2::jsonb || jsonb_strip_nulls(jsonb_build_object(
           'outbox-original-id', id, 'outbox-original-xid', coalesce(headers -> 'outbox-original-xid', xid::text::jsonb),
           'outbox-message-id', CASE WHEN $3 THEN gen_random_uuid() END)),
       created_at
  FROM outbox.event WHERE id = ANY ($1::int8[]) ORDER BY id)sql";

// Server regime.
void append_copies(const char *ids, const char *headers, bool fresh_ids, Progress *progress)
{
    Oid types[] = {TEXTOID, TEXTOID, BOOLOID};
    Datum values[] = {CStringGetTextDatum(ids), CStringGetTextDatum(headers), BoolGetDatum(fresh_ids)};
    SPI_connect();
    PushActiveSnapshot(GetTransactionSnapshot());
    if (SPI_execute_with_args(copies_query, std::size(types), types, values, nullptr, true, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not read the events to replay");
    TupleDesc columns = SPI_tuptable->tupdesc;
    for (HeapTuple row : std::span(SPI_tuptable->vals, SPI_processed)) {
        int column = 0;
        bool is_null = false;
        const auto next = [&] { return SPI_getbinval(row, columns, ++column, &is_null); };
        log::NewEvent event{.event_id = DatumGetUUIDP(next())};
        for (text **field : {&event.event_type, &event.entity_type, &event.entity_id, &event.ordering_key,
                             &event.payload, &event.workspace_id, &event.project_id, &event.initiator_id,
                             &event.initiator_type, &event.schema_version})
            *field = reinterpret_cast<text *>(DatumGetPointer(next()));
        event.headers = DatumGetJsonbP(next());
        event.created_at = DatumGetTimestampTz(next());
        progress->last_event = log::append(event);
        progress->emitted++;
    }
    PopActiveSnapshot();
    SPI_finish();
}

log::StreamResult read_range(std::int64_t after, std::int64_t last, int size, const log::EventSink::Function &visit)
{
    static log::EventQuery query{
        "SELECT * FROM outbox.event WHERE id > $1 AND id <= $2 ORDER BY id", 2, {INT8OID, INT8OID}};
    log::EventSink sink(visit);
    pg::query("SET LOCAL enable_sort = off");
    const log::StreamResult result = pg::call([&] {
        ParamListInfo range = makeParamList(2);
        range->params[0] = {.value = Int64GetDatum(after), .ptype = INT8OID};
        range->params[1] = {.value = Int64GetDatum(last), .ptype = INT8OID};
        return log::run_event_query(&query, range, {size, chunk_bytes}, log::EventSink::show, &sink);
    });
    sink.rethrow();
    return result;
}

// A tenant's events include the removal of a row that has left it, and those of whole tables.
bool is_selected(const Job &job, const log::EventView &event)
{
    const relay::Tenancy tenancy(event);
    const log::EventView sent = job.receiver.view_of(tenancy);
    const std::string workspace_id = job.options.workspace_id.value_or("");
    const std::string project_id = job.options.project_id.value_or("");
    return job.receiver.accepts(sent) &&
           (job.options.matches(sent) || job.options.matches(tenancy.seen_by({workspace_id, project_id}).event));
}

} // namespace

void require_retained(std::int64_t after)
{
    const auto rows = pg::select<std::string>(
        "SELECT to_timestamp(max(highest_id) / 1000000 + 1) FROM outbox.slice HAVING max(highest_id) > $1", {after});
    if (!rows.empty())
        throw pg::Error("events before " + std::get<0>(rows.front()) + " are no longer retained",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        R"(Use a later "from" or "beginning", or send the current rows with outbox.backfill().)");
}

Progress replay_chunk(Job &job, int size)
{
    const std::int64_t after = std::stoll(job.after.value());
    std::vector<std::int64_t> ids;
    const auto read = read_range(after, std::stoll(job.last.value()), size, [&](const log::EventView &event) {
        if (!relay::replay_of(event) && is_selected(job, event))
            ids.push_back(event.id.value);
    });
    require_retained(after); // after the read, whose locks prevent truncation
    if (read.shown > 0)
        job.after = std::to_string(read.last.value);
    const std::string headers = "{\"outbox-replay\":" + std::to_string(job.id) + "," + job.receiver.address() + "}";
    Progress progress{.scanned = static_cast<int>(read.shown), .finished = !read.limited};
    const std::string copied = pg::array_text(ids);
    pg::call([&] { append_copies(copied.c_str(), headers.c_str(), job.options.fresh_ids, &progress); });
    return progress;
}

} // namespace outbox::jobs
