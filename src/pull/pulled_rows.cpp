#include "pull/pulled_rows.hpp"

#include "base/json_text.hpp"
#include "capture/event/own_header.hpp"
#include "capture/write/emit.hpp"
#include "capture/write/schedule.hpp"
#include "log/derived_uuid.hpp"
#include "pg/attempt.hpp"
#include "pg/encoding.hpp"
#include "pg/nested_settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

#include <openssl/sha.h>

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
}

namespace outbox::pull {

namespace {

// The fields of the row and its key, as JSON. With unread_xmin, the source has the only copy of this version of the
// row.
std::string describe(const SourceRow &row)
{
    std::string json = "{\"key\":" + json_array(row.key);
    if (row.is_too_large)
        relay::append_json_member(json, "unread_xmin", row.xmin);
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (row.fields[field])
            relay::append_json_member(json, ColumnMap::name_of(field), row.fields[field]);
    return json + "}";
}

// A UUID of version 8 for this version of the row. A key alone repeats after RESTART IDENTITY or a failover, and a row
// that is updated can return to earlier values. Taking either for a duplicate would lose an event.
pg_uuid_t derived_id(const Plan &plan, const SourceRow &row)
{
    const std::string text = plan.server + '\0' + plan.table + '\0' + describe(row) + row.xmin;
    std::array<unsigned char, SHA256_DIGEST_LENGTH> digest{};
    if (SHA256(reinterpret_cast<const unsigned char *>(text.data()), text.size(), digest.data()) == nullptr)
        throw std::runtime_error("could not derive an event ID");
    pg_uuid_t id{};
    std::copy_n(digest.begin(), UUID_LEN, std::begin(id.data));
    log::make_uuid_version_8(id.data);
    return id;
}

// Server regime.
TimestampTz time_in(const SourceRow &row, ColumnMap::Field field, TimestampTz if_null)
{
    const std::optional<std::string> &text = row.fields[field];
    return text ? DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in, CStringGetDatum(text->c_str()),
                                                          ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)))
                : if_null;
}

// Raises an error for every fault of the row, so that writing its event cannot fail for one. The types of a foreign
// table are only a claim about the source. Server regime.
log::NewEvent checked_event(const Plan &plan, const SourceRow &row)
{
    if (!row.error.empty())
        ereport(ERROR, errcode(ERRCODE_DATA_EXCEPTION),
                errmsg("%s", pg_any_to_server(row.error.c_str(), static_cast<int>(row.error.size()), PG_UTF8)));
    ColumnMap::Texts texts{};
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (const std::optional<std::string> &text = row.fields[field])
            texts[field] = cstring_to_text(pg_any_to_server(text->c_str(), static_cast<int>(text->size()), PG_UTF8));
    if (const text *payload = texts[ColumnMap::payload]; payload != nullptr && plan.payload_is_json)
        (void)DirectFunctionCall1(json_in, CStringGetDatum(text_to_cstring(payload)));
    log::NewEvent event = ColumnMap::event_of(texts, plan.payload_is_json);
    capture::check_event_type(event.event_type);
    const TimestampTz time = time_in(row, ColumnMap::created_at, 0);
    event.created_at = TIMESTAMP_NOT_FINITE(time) ? 0 : time;
    // outbox.event.xid must stay that of this server, so messages take the source's from the header, as for a replay.
    if (const std::optional<std::string> &xid = row.fields[ColumnMap::transaction_id])
        event.headers = capture::with_own_header(
            event.headers, "outbox-original-xid",
            psprintf(INT64_FORMAT, DatumGetInt64(DirectFunctionCall1(int8in, CStringGetDatum(xid->c_str())))));
    return event;
}

// False: it was there already.
bool add_dead_letter(int pull_id, const std::string &name, const Plan &plan, const SourceRow &row, const char *error)
{
    const std::string json = describe(row);
    pg_uuid_t id = derived_id(plan, row);
    return pg::change(R"sql(
               INSERT INTO outbox.pull_dead (id, pull_id, source, fields, error) VALUES ($1::uuid, $2, $3, $4::json, $5)
                   ON CONFLICT DO NOTHING)sql",
                      {pg::call([&] { return DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(&id))); }),
                       pull_id, name, relay::in_database(json), error}) > 0;
}

} // namespace

// A table that is adopted again gets a new pull_id, and its dead letters keep the former one.
std::vector<std::string> find_too_large_rows(int pull_id, const std::string &name)
{
    static pg::Query<std::string> select(R"sql(
        SELECT (fields -> 'unread_xmin')::jsonb || (fields -> 'key')::jsonb FROM outbox.pull_dead
         WHERE (pull_id = $1 OR source = $2) AND fields -> 'unread_xmin' IS NOT NULL)sql");
    std::vector<std::string> rows;
    for (const auto &[row] : select({pull_id, name}))
        rows.push_back(pg::utf8(row));
    return rows;
}

Appended append_rows(int pull_id, const std::string &name, const Plan &plan, std::span<const SourceRow> rows)
{
    Appended appended;
    MemoryContext per_row = pg::call(
        [] { return AllocSetContextCreate(CurrentMemoryContext, "outbox pulled row", ALLOCSET_DEFAULT_SIZES); });
    const int nest_level = pg::call([] {
        const int level = NewGUCNestLevel();
        pg::set_nested({{"TimeZone", "UTC"}}); // of a timestamp without a zone
        PushActiveSnapshot(GetTransactionSnapshot());
        return level;
    });
    MemoryContext caller = MemoryContextSwitchTo(per_row);
    for (const SourceRow &row : rows) {
        if (row.is_stored) {
            ++appended.duplicates;
            continue;
        }
        MemoryContextReset(per_row);
        log::NewEvent event{};
        TimestampTz deliver_at = 0;
        auto check = [&] {
            event = checked_event(plan, row);
            deliver_at = time_in(row, ColumnMap::deliver_at, DT_NOBEGIN);
        };
        if (const ErrorData *error = pg::call([&] { return pg::attempt(check); })) {
            if (add_dead_letter(pull_id, name, plan, row, error->message))
                appended.errors.emplace_back(error->message);
            else
                ++appended.duplicates;
            continue;
        }
        const pg_uuid_t id = event.event_id != nullptr ? *event.event_id : derived_id(plan, row);
        event.event_id = &id;
        const bool is_new = pg::call([&] { return capture::emit_or_schedule(event, deliver_at, plan.owner.c_str()); });
        ++(is_new ? appended.events : appended.duplicates);
    }
    MemoryContextSwitchTo(caller);
    pg::call([&] {
        PopActiveSnapshot();
        AtEOXact_GUC(false, nest_level);
    });
    return appended;
}

} // namespace outbox::pull
