#include "scheduler/release.hpp"

#include "capture/event/emitted_ids.hpp"
#include "log/utf8.hpp"
#include "log/write/append.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/nested_settings.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/store/excluded_events.hpp"
#include "relay/store/log_room.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/restore_pause.hpp"

extern "C" {
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
}

namespace outbox::scheduler {

namespace {

// A relay that has caught up since its last loss is protected again.
bool is_losing_events(int relay_id)
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.relay AS r, outbox.slice AS s, outbox.unsettled_in(s.slice) AS u
         WHERE r.relay_id = $1 AND u.relay_id = $1 AND coalesce(s.since, '-infinity') <= r.lost_at LIMIT 1)sql");
    return !select({relay_id}).empty();
}

constexpr long events_per_transaction = 1000;

constexpr const char *select_range = R"sql(
    SELECT ctid, deliver_at, number,
           log_id = (SELECT log_id FROM outbox.installation)
               OR EXISTS (SELECT FROM outbox.relay JOIN outbox.installation USING (log_id)),
           event_id, headers, event_type, payload, entity_type, entity_id, ordering_key, workspace_id, project_id,
           initiator_id, initiator_type, schema_version
      FROM outbox.scheduled_event WHERE (deliver_at, number) > ($1, $2) AND deliver_at <= $3
     ORDER BY deliver_at, number)sql";
enum class Field : std::uint8_t { ctid = 1, deliver_at, number, may_release, event_id, headers, first_text };
constexpr std::array text_members{&log::NewEvent::event_type,     &log::NewEvent::payload,
                                  &log::NewEvent::entity_type,    &log::NewEvent::entity_id,
                                  &log::NewEvent::ordering_key,   &log::NewEvent::workspace_id,
                                  &log::NewEvent::project_id,     &log::NewEvent::initiator_id,
                                  &log::NewEvent::initiator_type, &log::NewEvent::schema_version};

// Server regime, like all up to release_range().
struct DueRow {
    HeapTuple tuple;
    TupleDesc columns;

    // A null pointer for an SQL null.
    Datum get(Field field, int offset = 0) const
    {
        bool is_null = false;
        const Datum value = SPI_getbinval(tuple, columns, static_cast<int>(field) + offset, &is_null);
        return is_null ? 0 : value;
    }
    Place place() const { return {DatumGetTimestampTz(get(Field::deliver_at)), DatumGetInt64(get(Field::number))}; }

    log::NewEvent event(bool with_payload = true) const
    {
        log::NewEvent event{.event_id = DatumGetUUIDP(get(Field::event_id))};
        if (const Datum headers = get(Field::headers))
            event.headers = DatumGetJsonbP(headers);
        for (int offset = 0; const auto member : text_members)
            if (const Datum value = get(Field::first_text, offset++);
                value != 0 && (with_payload || member != &log::NewEvent::payload))
                event.*member = DatumGetTextPP(value);
        return event;
    }
};

std::optional<std::string_view> utf8_of(const text *value)
{
    if (value == nullptr)
        return std::nullopt;
    return log::to_utf8({VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)});
}

bool is_held(const DueRow &row, HeldEvents &held)
{
    if (held.relays().empty())
        return false;
    const log::NewEvent event = row.event(false);
    const log::EventView view{.event_type = utf8_of(event.event_type).value_or(""),
                              .entity_type = utf8_of(event.entity_type),
                              .entity_id = utf8_of(event.entity_id),
                              .ordering_key = utf8_of(event.ordering_key),
                              .initiator_type = utf8_of(event.initiator_type).value_or("")};
    const std::int64_t number = row.place().number;
    return pg::entry([&] { return held.holds(number, view); });
}

SPITupleTable *select_due(const Range &range)
{
    static SPIPlanPtr plan;
    const std::array<Oid, 3> types{TIMESTAMPTZOID, INT8OID, TIMESTAMPTZOID};
    if (plan == nullptr)
        plan = pg::kept_plan(select_range, types.size(), types.data(), CURSOR_OPT_GENERIC_PLAN);
    std::array values{TimestampTzGetDatum(range.after.time), Int64GetDatum(range.after.number),
                      TimestampTzGetDatum(range.until)};
    (void)SPI_execute_plan(plan, values.data(), nullptr, true, events_per_transaction);
    return SPI_tuptable;
}

std::int64_t first_time_after(std::int64_t time)
{
    static SPIPlanPtr plan;
    const Oid type = TIMESTAMPTZOID;
    if (plan == nullptr)
        plan = pg::kept_plan("SELECT deliver_at FROM outbox.scheduled_event WHERE deliver_at > $1 ORDER BY deliver_at",
                             1, &type, CURSOR_OPT_GENERIC_PLAN);
    Datum value = TimestampTzGetDatum(time);
    (void)SPI_execute_plan(plan, &value, nullptr, true, 1);
    bool is_null = false;
    return SPI_processed == 0
               ? highest
               : DatumGetTimestampTz(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null));
}

// A trace finds a released event through outbox.emitted, because its event_id is older than its id.
struct Released {
    ArrayBuildState *event_ids = initArrayResult(UUIDOID, CurrentMemoryContext, false);
    ArrayBuildState *ids = initArrayResult(INT8OID, CurrentMemoryContext, false);
    std::size_t bytes = 0; // of the payloads

    void append(const log::NewEvent &event)
    {
        accumArrayResult(ids, Int64GetDatum(log::append(event).value), false, INT8OID, nullptr);
        accumArrayResult(event_ids, UUIDPGetDatum(event.event_id), false, UUIDOID, nullptr);
        bytes += VARSIZE_ANY_EXHDR(event.payload);
    }
    void record_ids() const
    {
        if (ids->nelems > 0)
            capture::move_event_ids(makeArrayResult(event_ids, CurrentMemoryContext),
                                    makeArrayResult(ids, CurrentMemoryContext));
    }
};

// SKIP LOCKED would not say which rows it has skipped, and would write each row twice. A row that a commit has replaced
// since the snapshot needs nothing, because that commit sets the alarm.
Scan release_rows(Relation table, const SPITupleTable &rows, HeldEvents &held)
{
    Scan scan;
    Released released;
    MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "outbox due event", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(per_row);
    for (std::uint64_t i = 0; i < rows.numvals && !scan.stopped_after; ++i) {
        MemoryContextReset(per_row);
        const DueRow row{rows.vals[i], rows.tupdesc};
        const Place place = row.place();
        if (!is_held(row, held)) {
            const TM_Result result =
                pg::compat::delete_row(table, reinterpret_cast<ItemPointer>(DatumGetPointer(row.get(Field::ctid))),
                                       GetActiveSnapshot(), false);
            if (result == TM_Ok)
                released.append(row.event());
            else if (result == TM_BeingModified)
                extend(scan.locked, {{place.time, place.number - 1}, place.time});
        }
        if (i + 1 == events_per_transaction || released.bytes >= pg::settings::kilobytes(pg::settings::batch_bytes))
            scan.stopped_after = place;
    }
    MemoryContextSwitchTo(caller);
    released.record_ids();
    return scan;
}

// The lock comes before the snapshot, because a rewrite of the table changes the places of its rows.
std::optional<Scan> release_range(const Range &range, HeldEvents &held)
{
    Relation table = table_open(pg::table_oid("scheduled_event"), RowExclusiveLock);
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"enable_sort", "off"}});
    PushActiveSnapshot(GetTransactionSnapshot());
    SPI_connect();
    const SPITupleTable *rows = select_due(range);
    const auto may_release = [&](HeapTuple row) { return DueRow{row, rows->tupdesc}.get(Field::may_release) != 0; };
    std::optional<Scan> scan;
    if (std::all_of(rows->vals, rows->vals + rows->numvals, may_release))
        scan = release_rows(table, *rows, held);
    if (scan && !scan->stopped_after)
        scan->next_due = first_time_after(range.until);
    SPI_finish();
    PopActiveSnapshot();
    AtEOXact_GUC(false, nest_level);
    table_close(table, NoLock);
    return scan;
}

} // namespace

std::vector<FullRelay> load_full_relays()
{
    std::vector<FullRelay> relays;
    for (const auto &[relay_id, description] : relay::nearby_relay_limits())
        if (!is_losing_events(relay_id))
            relays.push_back({relay::in_database(description), relay::load_filter(relay_id)});
    return relays;
}

bool HeldEvents::holds(std::int64_t number, const log::EventView &event)
{
    const relay::OrderingKey key = relay::ordering_key_of(event);
    const auto wanting = std::ranges::find_if(relays_, [&](const FullRelay &one) { return one.filter.passes(event); });
    if (wanting == relays_.end() && (!key || !keys_.contains(*key)))
        return false;
    if (empty())
        reason_ = wanting->reason;
    numbers_.insert(number);
    if (key)
        keys_.insert(*key);
    return true;
}

std::optional<Scan> release(const Range &range, HeldEvents &held)
{
    if (!OidIsValid(pg::call([] { return pg::table_oid("scheduled_event"); })))
        throw pg::Error("the extension was dropped", ERRCODE_UNDEFINED_TABLE);
    if (relay::is_paused_by_restore(relay::id_of_schedule))
        return std::nullopt;
    return pg::call([&] { return release_range(range, held); });
}

// The locks are read before the rows, or a COMMIT PREPARED between the two queries could hide its events from both.
bool has_scheduled_events()
{
    static pg::Query<> prepared(R"sql(
        SELECT FROM pg_locks
         WHERE EXISTS (SELECT FROM pg_prepared_xacts WHERE database = current_database())
           AND pid IS NULL AND relation = 'outbox.scheduled_event'::regclass LIMIT 1)sql");
    static pg::Query<> stored("SELECT FROM outbox.scheduled_event LIMIT 1");
    return (!prepared().empty() || !stored().empty());
}

} // namespace outbox::scheduler
