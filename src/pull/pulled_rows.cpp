#include "pull/pulled_rows.hpp"

#include "base/json_text.hpp"
#include "capture/event/own_header.hpp"
#include "capture/write/emit.hpp"
#include "capture/write/schedule.hpp"
#include "log/derived_uuid.hpp"
#include "log/header_names.hpp"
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

const std::string no_address;

constexpr const char *select_address = R"sql(
    SELECT CASE WHEN h ? 'outbox-to-webhook'
                THEN (SELECT format(',"outbox-backfill":0,"outbox-to-relay":%s,"outbox-to-webhook":%s', relay_id, webhook_id)
                        FROM outbox.webhook AS w, outbox.relay AS r WHERE w.name = h ->> 'outbox-to-webhook' AND r.options ? 'webhooks')
                WHEN h ? 'outbox-to-relay'
                THEN (SELECT format(',"outbox-backfill":0,"outbox-to-relay":%s', destination_id) FROM outbox.names_at_source()
                       WHERE name = format('relay "%s"', h ->> 'outbox-to-relay'))
                ELSE '' END
      FROM CAST($1 AS jsonb) AS h)sql";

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
    const std::string text =
        plan.server + '\0' + plan.table + '\0' + describe(row) + (plan.keeps_rows() ? "" : row.xmin);
    std::array<unsigned char, SHA256_DIGEST_LENGTH> digest{};
    if (SHA256(reinterpret_cast<const unsigned char *>(text.data()), text.size(), digest.data()) == nullptr)
        throw std::runtime_error("could not derive an event ID");
    pg_uuid_t id{};
    std::copy_n(digest.begin(), UUID_LEN, std::begin(id.data));
    log::make_uuid_version_8(id.data);
    return id;
}

// The SQL edition names the receiver of a backfill, but lanes know it by its ID.
class Addresses {
  public:
    // JSON members for the row's headers, each after a comma. Null if the receiver does not exist.
    const std::string *of(const SourceRow &row)
    {
        const std::optional<std::string> &headers = row.fields[ColumnMap::headers];
        if (!headers || headers->find("\"outbox-to-") == std::string::npos)
            return &no_address;
        auto [place, is_new] = known_.try_emplace(*headers);
        if (is_new)
            place->second = pg::select_value<pg::Value>(select_address, {relay::in_database(*headers)});
        return place->second ? &*place->second : nullptr;
    }

  private:
    std::map<std::string, pg::Value> known_;
};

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
log::NewEvent checked_event(const RowOrigin &origin, const SourceRow &row, const std::string *address)
{
    const Plan &plan = origin.plan;
    if (address == nullptr)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT),
                errmsg("the relay or webhook that its backfill names does not exist"));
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
    StringInfo own = makeStringInfo();
    appendStringInfoString(own, address->c_str());
    // outbox.event.xid must stay that of this server, so messages take the source's from the header, as for a replay.
    if (const std::optional<std::string> &xid = row.fields[ColumnMap::transaction_id])
        appendStringInfo(own, ",\"outbox-original-xid\":" INT64_FORMAT,
                         DatumGetInt64(DirectFunctionCall1(int8in, CStringGetDatum(xid->c_str()))));
    if (plan.keeps_rows())
        appendStringInfo(own, R"(,"%s":"%s:%s")", log::pulled_header, origin.source.c_str(), row.key.front().c_str());
    if (own->len > 0)
        event.headers = capture::joined_headers(
            event.headers,
            DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf("{%s}", own->data + 1)))));
    return event;
}

// False: it was there already.
bool add_dead_letter(const RowOrigin &origin, const SourceRow &row, const char *error)
{
    const std::string json = describe(row);
    pg_uuid_t id = derived_id(origin.plan, row);
    return pg::change(R"sql(
               INSERT INTO outbox.pull_dead (id, pull_id, source, fields, error) VALUES ($1::uuid, $2, $3, $4::json, $5)
                   ON CONFLICT DO NOTHING)sql",
                      {pg::call([&] { return DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(&id))); }),
                       origin.pull_id, origin.name, relay::in_database(json), error}) > 0;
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

Appended append_rows(const RowOrigin &origin, std::span<const SourceRow> rows)
{
    const Plan &plan = origin.plan;
    Appended appended;
    Addresses addresses;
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
        const std::string *address = plan.is_sql_edition ? addresses.of(row) : &no_address;
        auto check = [&] {
            event = checked_event(origin, row, address);
            deliver_at = time_in(row, ColumnMap::deliver_at, DT_NOBEGIN);
        };
        if (const ErrorData *error = pg::call([&] { return pg::attempt(check); })) {
            if (add_dead_letter(origin, row, error->message))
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
