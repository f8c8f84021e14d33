// outbox.schedule() and outbox.unschedule().
//
// The lock on a key's row decides each race. The scheduler deletes the row in the transaction that appends its event,
// so a call that comes too late waits for that commit, and then finds no row.
//
// The scheduler never waits for a lock, so it may never get the row of a key that is replaced without a pause. The call
// that finds max_wait used up therefore releases the event itself.
#include "capture/write/schedule.hpp"

#include "capture/event/depth_header.hpp"
#include "capture/event/emitted_ids.hpp"
#include "capture/event/trace_headers.hpp"
#include "capture/write/emit.hpp"
#include "capture/write/own_schedule.hpp"
#include "log/log_owner.hpp"
#include "log/write/clock.hpp"
#include "pg/compat.hpp"
#include "pg/nested_settings.hpp"
#include "pg/query.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_schedule)
OUTBOX_SQL_FUNCTION(outbox_unschedule)
OUTBOX_SQL_FUNCTION(outbox_note_scheduled)

namespace outbox::capture {

void (*on_event_scheduled)(std::int64_t);

namespace {

constexpr int longest_max_wait = 100; // years

constexpr std::size_t key_limit = 255; // bytes
constexpr int first_event_argument = 2;
constexpr int max_wait_argument = 13;

// $3 is the time of the call. A key keeps its first role, so that this role can still cancel what an operator has
// replaced. Roles are stored by name, so that any dump can be restored. A key whose role is gone goes to the caller.
#define SCHEDULED_VALUES                                                                                               \
    "VALUES ($1, least($2, $3 + $4), $5, $3, $6, (SELECT log_id FROM outbox.installation), $7, $8, $9, $10, $11, $12," \
    " $13, $14, $15, coalesce($16, 'USER'), $17, $18)"
#define INSERT_SCHEDULED "INSERT INTO outbox.scheduled_event AS s " SCHEDULED_VALUES " ON CONFLICT (key) "
#define RETURNING_OWNER " RETURNING key, deliver_at, number, first_scheduled_at, scheduled_by"

// The same in the table, and in the result of each statement.
enum class ScheduledColumn : std::uint8_t { key = 1, deliver_at, number, first_scheduled_at, scheduled_by };
constexpr int scheduled_columns = 18;

constexpr const char *insert_if_new = INSERT_SCHEDULED "DO NOTHING" RETURNING_OWNER;
constexpr const char *insert_or_replace = INSERT_SCHEDULED
    "DO UPDATE SET deliver_at = least($2, s.first_scheduled_at + $4), number = $5, event_id = $7,"
    " event_type = $8, payload = $9, entity_type = $10, entity_id = $11, ordering_key = $12, workspace_id = $13,"
    " project_id = $14, initiator_id = $15, initiator_type = excluded.initiator_type, schema_version = $17,"
    " headers = $18, log_id = excluded.log_id,"
    " scheduled_by = CASE WHEN to_regrole(quote_ident(s.scheduled_by)) IS NULL THEN $6 ELSE s.scheduled_by "
    "END" RETURNING_OWNER;

struct ScheduleRequest {
    text *key;
    TimestampTz deliver_at;
    Interval *max_wait; // may be null
    const char *role;
    log::NewEvent event;
    TimestampTz now = GetCurrentTimestamp();
    TimestampTz first_call = now;
};

struct StoredRow {
    const char *scheduled_by; // null: no row was changed
    TimestampTz deliver_at;
    TimestampTz first_scheduled_at;
};

Datum scheduled_value(HeapTuple row, TupleDesc columns, ScheduledColumn column)
{
    bool is_null = false;
    return SPI_getbinval(row, columns, static_cast<int>(column), &is_null);
}

StoredRow read_stored_row(HeapTuple row, TupleDesc columns)
{
    if (row == nullptr)
        return {};
    return {TextDatumGetCString(scheduled_value(row, columns, ScheduledColumn::scheduled_by)),
            DatumGetTimestampTz(scheduled_value(row, columns, ScheduledColumn::deliver_at)),
            DatumGetTimestampTz(scheduled_value(row, columns, ScheduledColumn::first_scheduled_at))};
}

struct Parameter {
    Oid type;
    Datum value;
    bool is_null = false;

    static Parameter pointer(Oid type, const void *value) { return {type, PointerGetDatum(value), value == nullptr}; }
};

// With `own`, the statement only computes the row, which then replaces that version.
template <std::size_t Count>
StoredRow change_row(SPIPlanPtr *plan, const char *statement, const Parameter (&parameters)[Count],
                     const OwnVersion *own = nullptr)
{
    std::array<Oid, Count> types{};
    std::array<Datum, Count> values{};
    std::array<char, Count> nulls{};
    for (std::size_t i = 0; i < Count; ++i) {
        types[i] = parameters[i].type;
        values[i] = parameters[i].value;
        nulls[i] = parameters[i].is_null ? 'n' : ' ';
    }
    MemoryContext caller = CurrentMemoryContext;
    const int nest_level = pg::enter_own_statement();
    SPI_connect();
    if (*plan == nullptr)
        *plan = pg::kept_plan(statement, Count, types.data(), CURSOR_OPT_GENERIC_PLAN);
    (void)SPI_execute_plan(*plan, values.data(), nulls.data(), false, 0);
    StoredRow row{};
    if (SPI_processed > 0) {
        row = read_stored_row(SPI_tuptable->vals[0], SPI_tuptable->tupdesc);
        row.scheduled_by = MemoryContextStrdup(caller, row.scheduled_by);
        if (own != nullptr)
            own->replace(SPI_tuptable->vals[0]);
    }
    SPI_finish();
    pg::leave_own_statement(nest_level);
    return row;
}

bool is_due_immediately(const ScheduleRequest &request)
{
    const Interval *limit = request.max_wait;
    return request.deliver_at <= request.now ||
           (limit != nullptr && limit->time == 0 && limit->day == 0 && limit->month == 0);
}

// A handler may schedule its own next call for ever. Only a loop without a delay counts toward the limit on depth.
// The event gets its event_id now, so that a standby or a dump that releases it again makes a duplicate of it.
StoredRow store(SPIPlanPtr *plan, const char *statement, const ScheduleRequest &request,
                const OwnVersion *own = nullptr)
{
    const log::NewEvent &event = request.event;
    check_event_type(event.event_type);
    const TimestampTz now = request.now;
    const log::EventId number = log::tick();
    const pg_uuid_t event_id = log::event_id_of(event, number);
    Jsonb *headers = with_trace_headers(event.headers);
    pg::set_nested({{"default_toast_compression", pg::compat::fastest_compression}}); // until log::become_caller()
    const auto of_text = [](const text *value) { return Parameter::pointer(TEXTOID, value); };
    const StoredRow row =
        change_row(plan, statement,
                   {of_text(request.key),
                    {TIMESTAMPTZOID, TimestampTzGetDatum(std::max(request.deliver_at, now))},
                    {TIMESTAMPTZOID, TimestampTzGetDatum(request.first_call)},
                    Parameter::pointer(INTERVALOID, request.max_wait),
                    {INT8OID, Int64GetDatum(number.value)},
                    of_text(cstring_to_text(request.role)),
                    Parameter::pointer(UUIDOID, &event_id),
                    of_text(event.event_type),
                    Parameter::pointer(JSONOID, event.payload),
                    of_text(event.entity_type),
                    of_text(event.entity_id),
                    of_text(event.ordering_key),
                    of_text(event.workspace_id),
                    of_text(event.project_id),
                    of_text(event.initiator_id),
                    of_text(event.initiator_type),
                    of_text(event.schema_version),
                    Parameter::pointer(JSONBOID, is_due_immediately(request) ? with_depth_header(headers) : headers)},
                   own);
    if (row.scheduled_by != nullptr)
        on_event_scheduled(row.deliver_at);
    return row;
}

// Both ways keep the key's first call and role, by the same rules.
StoredRow store_or_replace(ScheduleRequest request)
{
    static SPIPlanPtr upsert_plan;
    static SPIPlanPtr values_plan;
    const std::optional<OwnVersion> own = find_own_version(request.key, scheduled_columns);
    if (!own)
        return store(&upsert_plan, insert_or_replace, request);
    if (const StoredRow before = read_stored_row(own->row, RelationGetDescr(own->table));
        before.scheduled_by != nullptr) {
        request.first_call = before.first_scheduled_at;
        if (OidIsValid(get_role_oid(before.scheduled_by, true)))
            request.role = before.scheduled_by;
    }
    const StoredRow row = store(&values_plan, SCHEDULED_VALUES, request, &*own);
    own->close();
    return row;
}

// The statistics may say that the table is empty. log::become_caller() undoes the settings.
StoredRow remove_row(const text *key)
{
    if (const std::optional<OwnVersion> own = find_own_version(key, scheduled_columns)) {
        const StoredRow row = read_stored_row(own->row, RelationGetDescr(own->table));
        own->remove();
        own->close();
        return row;
    }
    static SPIPlanPtr plan;
    pg::set_nested({{"enable_seqscan", "off"}, {"enable_indexscan", "on"}});
    return change_row(&plan, "DELETE FROM outbox.scheduled_event WHERE key = $1" RETURNING_OWNER,
                      {Parameter::pointer(TEXTOID, key)});
}

// The row has been changed already, and the error undoes that.
void require_right_to_change(const text *key, const char *scheduled_by)
{
    const Oid owner = get_role_oid(scheduled_by, true);
    if (!OidIsValid(owner) || has_privs_of_role(GetUserId(), owner) ||
        pg_class_aclcheck(pg::table_oid("scheduled"), GetUserId(), ACL_DELETE) == ACLCHECK_OK)
        return;
    const bool is_in_trigger = DatumGetInt32(OidFunctionCall0(F_PG_TRIGGER_DEPTH)) > 0;
    ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
            errmsg("permission denied to change the scheduled event \"%s\"", text_to_cstring(key)),
            errdetail("Role \"%s\" has scheduled it.", scheduled_by),
            is_in_trigger ? errhint("If several roles write the table, make the trigger's function SECURITY DEFINER. "
                                    "Its owner needs DELETE on outbox.scheduled to change the existing events.")
                          : errhint("Use another key, or a member of that role, or grant DELETE on outbox.scheduled."));
}

text *checked_key(text *key)
{
    if (const std::size_t size = VARSIZE_ANY_EXHDR(key); size == 0 || size > key_limit)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("key must have 1 to %zu bytes", key_limit),
                errdetail("It has %zu.", size), errhint("Use a key such as 'remind/42', or a hash of a longer text."));
    return key;
}

TimestampTz checked_time(TimestampTz time)
{
    if (TIMESTAMP_NOT_FINITE(time))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("deliver_at must be finite"),
                errhint("Use now() for an event that is due, and outbox.unschedule() to cancel one."));
    return time;
}

Interval *checked_max_wait(Interval *max_wait)
{
    const auto is_less = [](const Interval *one, const Interval *other) {
        return DatumGetBool(DirectFunctionCall2(interval_lt, IntervalPGetDatum(one), IntervalPGetDatum(other)));
    };
    const Interval zero{};
    const Interval longest{.month = longest_max_wait * MONTHS_PER_YEAR};
    if (is_less(max_wait, &zero) || is_less(&longest, max_wait))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("max_wait must be from 0 to %d years", longest_max_wait),
                errhint("It is the longest delay after the key's first call, such as '5 minutes'."));
    return max_wait;
}

} // namespace

bool emit_or_schedule(log::NewEvent event, TimestampTz deliver_at, const char *role)
{
    if (deliver_at <= GetCurrentTimestamp())
        return emit_event(event) != event.event_id;
    static SPIPlanPtr plan;
    event.id = log::take_id();
    const pg_uuid_t id = log::event_id_of(event, event.id);
    if (event.event_id != nullptr && !claim_event_id(&id, event.id))
        return false;
    event.event_id = &id;
    text *key =
        cstring_to_text(psprintf("adopted/%s", DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(&id)))));
    return store(&plan, insert_if_new, {key, deliver_at, nullptr, role, event}).scheduled_by != nullptr;
}

} // namespace outbox::capture

Datum outbox_schedule(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    using namespace capture;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"key", "deliver_at", "event_type", "payload"});
    PreventCommandIfReadOnly("outbox.schedule()");
    ScheduleRequest request{checked_key(PG_GETARG_TEXT_PP(0)), checked_time(PG_GETARG_TIMESTAMPTZ(1)),
                            PG_ARGISNULL(max_wait_argument) ? nullptr
                                                            : checked_max_wait(PG_GETARG_INTERVAL_P(max_wait_argument)),
                            GetUserNameFromId(GetUserId(), false)};
    const log::CallerIdentity caller = log::become_log_owner();
    request.event = event_of_arguments(fcinfo, first_event_argument);
    const StoredRow row = store_or_replace(request);
    const bool is_overdue = row.deliver_at < request.now;
    if (is_overdue) {
        remove_row(request.key);
        emit_event(request.event);
    }
    log::become_caller(caller);
    require_right_to_change(request.key, row.scheduled_by);
    PG_RETURN_TIMESTAMPTZ(is_overdue ? request.now : row.deliver_at);
}

Datum outbox_unschedule(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    using namespace capture;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"key"});
    PreventCommandIfReadOnly("outbox.unschedule()");
    const text *key = checked_key(PG_GETARG_TEXT_PP(0));
    const log::CallerIdentity caller = log::become_log_owner();
    const StoredRow row = remove_row(key);
    log::become_caller(caller);
    if (row.scheduled_by != nullptr)
        require_right_to_change(key, row.scheduled_by);
    PG_RETURN_BOOL(row.scheduled_by != nullptr);
}

// Also sees the rows that users and restores write. A restore may run on a server that has not preloaded the library.
Datum outbox_note_scheduled(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    using namespace capture;
    const auto *call = CALLED_AS_TRIGGER(fcinfo) ? reinterpret_cast<TriggerData *>(fcinfo->context) : nullptr;
    if (call == nullptr || !TRIGGER_FIRED_AFTER(call->tg_event) || !TRIGGER_FIRED_FOR_ROW(call->tg_event) ||
        RelationGetRelid(call->tg_relation) != pg::table_oid("scheduled_event"))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("outbox.note_scheduled() must be an AFTER ROW trigger of outbox.scheduled_event"));
    if (pg::preloaded()) {
        HeapTuple row = TRIGGER_FIRED_BY_UPDATE(call->tg_event) ? call->tg_newtuple : call->tg_trigtuple;
        TupleDesc columns = RelationGetDescr(call->tg_relation);
        note_own_version(call->tg_relation, DatumGetTextPP(scheduled_value(row, columns, ScheduledColumn::key)), row);
        on_event_scheduled(DatumGetTimestampTz(scheduled_value(row, columns, ScheduledColumn::deliver_at)));
    }
    return Datum{0};
}
