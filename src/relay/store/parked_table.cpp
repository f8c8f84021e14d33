#include "relay/store/parked_table.hpp"

#include "log/read/event_sink.hpp"
#include "log/read/event_stream.hpp"
#include "log/utf8.hpp"
#include "pg/advisory_lock.hpp"
#include "pg/encoding.hpp"
#include "pg/nested_settings.hpp"
#include "pg/query.hpp"
#include "pg/transaction_lock.hpp"
#include "pg/typed_query.hpp"
#include "base/json_text.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/tally_table.hpp"

extern "C" {
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/snapmgr.h"
}

#include <array>

namespace outbox::relay {

namespace {

using log::EventId;

constexpr std::size_t page = 5'000; // rows

constexpr std::array<std::pair<Reason, const char *>, 5> reasons{{
    {Reason::refused, "refused"},
    {Reason::unroutable, "unroutable"},
    {Reason::waiting, "waiting"},
    {Reason::unfit, "unfit"},
    {Reason::skipped, "skipped"},
}};

Reason reason_of(const std::string &name)
{
    const auto *found =
        std::find_if(reasons.begin(), reasons.end(), [&](const auto &reason) { return reason.second == name; });
    if (found == reasons.end())
        throw pg::Error("unknown reason \"" + name + "\" in outbox.parked", ERRCODE_DATA_CORRUPTED);
    return found->first;
}

WallTime time_of(const std::string &microseconds)
{
    return WallTime(std::chrono::microseconds(std::stoll(microseconds)));
}

// For row_of().
#define ROW_COLUMNS                                                                                                    \
    "SELECT id, key_hash, routing_key, state, reason, attempts, (extract(epoch FROM next_attempt_at) * "               \
    "1000000)::bigint,"                                                                                                \
    "       (extract(epoch FROM since) * 1000000)::bigint, late, workspace_id, event_type"
#define PENDING_ROWS " FROM outbox.parked WHERE relay_id = $1::integer AND (state = 'parked' OR blocking)"
// With BETWEEN instead of an equality, only the index parked_keys has this order.
#define ROWS_OF_KEY PENDING_ROWS " AND key_hash BETWEEN key AND key ORDER BY key_hash, id"

// With outdated statistics, the planner would read and sort all remaining rows for each page.
auto without_sorting(const auto &query)
{
    const int nest_level = pg::call([] {
        const int level = NewGUCNestLevel();
        pg::set_nested({{"enable_sort", "off"}});
        return level;
    });
    auto rows = query();
    pg::call([&] { AtEOXact_GUC(false, nest_level); });
    return rows;
}

ParkedRow row_of(const pg::Row &row)
{
    ParkedRow parked;
    parked.id = {std::stoll(*row[0])};
    if (row[1])
        parked.key = static_cast<std::uint64_t>(std::stoll(*row[1]));
    parked.routing_key = in_utf8(*row[2]);
    parked.dead = parked.blocking = *row[3] == "dead";
    parked.reason = reason_of(*row[4]);
    parked.attempts = std::stoi(*row[5]);
    if (row[6])
        parked.next_attempt = time_of(*row[6]);
    parked.since = time_of(*row[7]);
    parked.late = *row[8] == "t";
    parked.origin = Origin::of(in_utf8(row[9].value_or("")), in_utf8(*row[10]));
    return parked;
}

std::vector<ParkedRow> select_rows(const std::string &statement, const std::vector<pg::Value> &arguments)
{
    std::vector<ParkedRow> rows;
    std::ranges::transform(without_sorting([&] { return pg::query(statement, arguments); }), std::back_inserter(rows),
                           row_of);
    return rows;
}

// Runs the statement with the rows as an argument of jsonb_to_recordset, which takes about 4 kB for each.
void write_in_pages(pg::Query<> &statement, int relay_id, const std::map<EventId, ParkedRow> &rows)
{
    std::string json = "[";
    std::size_t count = 0;
    for (const auto &[id, row] : rows) {
        const auto text = [&](const char *name, const std::string &value) {
            json.append(",\"").append(name).append("\":");
            append_json_string(json, in_database(value));
        };
        const auto other = [&](const char *name, const std::string &value) {
            json.append(",\"").append(name).append("\":").append(value);
        };
        json += json.size() == 1 ? "{\"id\":" : ",{\"id\":";
        json += std::to_string(id.value);
        if (row.key)
            other("key_hash", std::to_string(static_cast<std::int64_t>(*row.key)));
        text("routing_key", row.routing_key);
        text("state", row.dead ? "dead" : "parked");
        text("reason", name_of(row.reason));
        other("attempts", std::to_string(row.attempts));
        if (row.next_attempt)
            other("next_attempt", std::to_string(row.next_attempt->time_since_epoch().count()));
        other("since", std::to_string(row.since.time_since_epoch().count()));
        if (!row.error.empty())
            text("error", row.error);
        other("late", row.late ? "true" : "false");
        other("blocking", row.blocking ? "true" : "false");
        json += '}';
        if (++count % page == 0 || count == rows.size())
            statement({relay_id, std::exchange(json, "[") + "]"});
    }
}

std::vector<std::int64_t> values_of(const std::vector<EventId> &ids)
{
    std::vector<std::int64_t> values(ids.size());
    std::ranges::transform(ids, values.begin(), &EventId::value);
    return values;
}

// Times are microseconds since 1970.
#define FROM_UNIX(microseconds) "timestamptz 'epoch' + " microseconds " * interval '1 microsecond'"

#define CHANGED_ROWS                                                                                                   \
    "(SELECT c.*, " FROM_UNIX("c.next_attempt") " AS next_attempt_at, " FROM_UNIX(                                     \
        "c.since") " AS since_at"                                                                                      \
                   "   FROM jsonb_to_recordset($2::jsonb) AS c(id bigint, key_hash bigint, routing_key text, state "   \
                   "text, reason text,"                                                                                \
                   "        attempts integer, next_attempt bigint, since bigint, error text, late boolean, blocking "  \
                   "boolean)) AS c"

// The shape of the plans is forced, as that of the window queries is: the table was empty a minute ago, and statistics
// say so. A subquery with OFFSET 0 is asked for each row, by the index; the row it found is changed by its place.
#define ROW_OF(row)                                                                                                    \
    ", LATERAL (SELECT ctid FROM outbox.parked WHERE relay_id = $1::integer AND id = " row ".id OFFSET 0) AS found"    \
    " WHERE p.ctid = found.ctid"

std::string add_rows()
{
    const std::string event = copied_columns();
    return "INSERT INTO outbox.parked (" + event +
           ", relay_id, key_hash, routing_key, state, reason, attempts, next_attempt_at, since, last_error, late, "
           "blocking)"
           " SELECT e.*, $1::integer, c.key_hash, c.routing_key, c.state, c.reason, c.attempts, c.next_attempt_at,"
           "        c.since_at, c.error, c.late, c.blocking"
           "   FROM " CHANGED_ROWS "  CROSS JOIN LATERAL (SELECT " +
           event + " FROM outbox.event WHERE id = c.id OFFSET 0) AS e ON CONFLICT DO NOTHING";
}

constexpr const char *change_rows =
    "UPDATE outbox.parked AS p"
    "   SET routing_key = c.routing_key, state = c.state, reason = c.reason, attempts = c.attempts,"
    "       next_attempt_at = c.next_attempt_at,"
    "       since = c.since_at, last_error = coalesce(c.error, p.last_error), late = c.late, blocking = c.blocking"
    "  FROM " CHANGED_ROWS ROW_OF("c") " AND p.reason <> 'skipped'"; // which somebody has done in the meantime

constexpr const char *remove_rows =
    "WITH gone AS (DELETE FROM outbox.parked AS p USING unnest($2::bigint[]) AS gone(id)" ROW_OF(
        "gone") " RETURNING p.id, p.event_type) " OUTBOX_TALLY("gone");

// $1 relay, $2 ids in ascending order, which is the order of the rows. The queries differ in their place only. The
// subquery with OFFSET 0 is asked for each id by the index, whatever the statistics say.
log::EventQuery parked_rows{
    "SELECT e.* FROM unnest($2) AS wanted,"
    " LATERAL (SELECT * FROM outbox.parked WHERE relay_id = $1 AND id = wanted AND state = 'parked'"
    "          OFFSET 0) AS e",
    2,
    {INT4OID, INT8ARRAYOID},
    nullptr};
log::EventQuery log_rows{"SELECT e.* FROM unnest($2) AS wanted,"
                         " LATERAL (SELECT * FROM outbox.event WHERE $1 > 0 AND id = wanted OFFSET 0) AS e",
                         2,
                         {INT4OID, INT8ARRAYOID},
                         nullptr};

ParamListInfo parameters_of(int relay_id, const EventId *ids, std::size_t count)
{
    auto *values = static_cast<Datum *>(palloc(sizeof(Datum) * count));
    for (std::size_t i = 0; i < count; ++i)
        values[i] = Int64GetDatum(ids[i].value);
    ArrayType *array = construct_array(values, static_cast<int>(count), INT8OID, sizeof(std::int64_t), FLOAT8PASSBYVAL,
                                       TYPALIGN_DOUBLE);
    ParamListInfo list = makeParamList(2);
    list->params[0] = {.value = Int32GetDatum(relay_id), .isnull = false, .pflags = PARAM_FLAG_CONST, .ptype = INT4OID};
    list->params[1] = {
        .value = PointerGetDatum(array), .isnull = false, .pflags = PARAM_FLAG_CONST, .ptype = INT8ARRAYOID};
    return list;
}

log::StreamResult read(log::EventQuery *query, int relay_id, const std::vector<EventId> &ids, std::size_t bytes,
                       const std::function<void(const log::EventView &)> &sink)
{
    log::EventSink events(sink);
    const log::StreamLimits limits{static_cast<std::int64_t>(ids.size()) + 1, bytes};
    const log::StreamResult result = pg::call([&] {
        return log::run_event_query(query, parameters_of(relay_id, ids.data(), ids.size()), limits,
                                    log::EventSink::show, &events);
    });
    events.rethrow();
    return result;
}

} // namespace

const char *name_of(Reason reason)
{
    return std::find_if(reasons.begin(), reasons.end(), [&](const auto &known) { return known.first == reason; })
        ->second;
}

std::string in_database(std::string text)
{
    pg::make_utf8(text.data());
    const std::string_view converted = pg::call([&] { return log::from_utf8(text); });
    return std::string(converted);
}

std::string in_utf8(const std::string &text)
{
    const std::string_view converted = pg::call([&] { return log::to_utf8(text); });
    return std::string(converted);
}

std::string copied_columns()
{
    return "id, xid, event_id, event_type, entity_type, entity_id, ordering_key, payload, workspace_id, project_id, "
           "initiator_id, initiator_type, schema_version, headers, created_at";
}

void load_parked(int relay_id, const std::function<bool(const ParkedRow &)> &each)
{
    for (EventId last;;) {
        const std::vector<ParkedRow> rows =
            select_rows(ROW_COLUMNS PENDING_ROWS " AND id > $2::bigint ORDER BY id LIMIT $3::bigint",
                        {std::to_string(relay_id), std::to_string(last.value), std::to_string(page)});
        if (!std::ranges::all_of(rows, each) || rows.size() < page)
            return;
        last = rows.back().id;
    }
}

std::vector<std::pair<EventId, OrderingKey>> list_parked(int relay_id, EventId after, std::size_t most)
{
    static pg::Query<std::int64_t, std::optional<std::int64_t>> select("SELECT id, key_hash" PENDING_ROWS
                                                                       " AND id > $2 ORDER BY id LIMIT $3");
    std::vector<std::pair<EventId, OrderingKey>> rows;
    for (const auto &[id, key] : without_sorting([&] {
             return select({relay_id, after.value, static_cast<std::int64_t>(most)});
         }))
        rows.emplace_back(EventId{id}, key);
    return rows;
}

std::size_t count_parked_after(int relay_id, EventId after)
{
    return pg::select_value<std::int64_t>("SELECT count(*)" PENDING_ROWS " AND id > $2", {relay_id, after.value});
}

EventId id_before_newest(int relay_id, std::size_t rows)
{
    return {without_sorting([&] {
        return pg::select_value<std::int64_t>("SELECT coalesce((SELECT id" PENDING_ROWS
                                              " ORDER BY id DESC OFFSET $2 LIMIT 1), 0)",
                                              {relay_id, static_cast<std::int64_t>(rows)});
    })};
}

std::vector<std::uint64_t> find_parked_keys(int relay_id, const std::set<std::uint64_t> &keys)
{
    static pg::Query<std::int64_t> select("SELECT key FROM unnest($2) AS key, LATERAL (SELECT" ROWS_OF_KEY
                                          " LIMIT 1) AS head");
    std::vector<std::uint64_t> found;
    for (const auto &[key] : without_sorting([&] {
             return select({relay_id, std::vector<std::int64_t>(keys.begin(), keys.end())});
         }))
        found.push_back(key);
    return found;
}

std::vector<ParkedRow> load_by_keys(int relay_id, const std::set<std::uint64_t> &keys, std::size_t per_key)
{
    if (keys.empty())
        return {};
    return select_rows(ROW_COLUMNS " FROM unnest($2::bigint[]) AS key, LATERAL (SELECT *" ROWS_OF_KEY
                                   " LIMIT $3::bigint) AS p",
                       {std::to_string(relay_id), pg::array_text(std::vector<std::int64_t>(keys.begin(), keys.end())),
                        std::to_string(per_key)});
}

std::vector<ParkedRow> load_by_ids(int relay_id, const std::vector<EventId> &ids)
{
    if (ids.empty())
        return {};
    return select_rows(ROW_COLUMNS " FROM unnest($2::bigint[]) AS wanted, LATERAL (SELECT *" PENDING_ROWS
                                   " AND id = wanted OFFSET 0) AS p",
                       {std::to_string(relay_id), pg::array_text(values_of(ids))});
}

bool is_or_follows_parked(int relay_id, EventId id, const OrderingKey &key)
{
    return (key && !find_parked_keys(relay_id, {*key}).empty()) ||
           !pg::select<>("SELECT FROM outbox.parked WHERE relay_id = $1 AND id = $2", {relay_id, id.value}).empty();
}

std::vector<EventId> load_skipped(int relay_id)
{
    std::vector<EventId> ids;
    for (const pg::Row &row :
         pg::query("SELECT id FROM outbox.parked"
                   " WHERE relay_id = $1::integer AND state = 'dead' AND reason = 'skipped' ORDER BY id",
                   {std::to_string(relay_id)}))
        ids.push_back({std::stoll(*row[0])});
    return ids;
}

// Most unroutable rows have a time in the past anyway. One that equals `since` tells the lane to try that event now,
// instead of in its turn.
std::int64_t retry_parked(int relay_id, bool only_unroutable)
{
    return pg::change(R"sql(
        UPDATE outbox.parked SET next_attempt_at = since
         WHERE relay_id = $1 AND state = 'parked' AND reason <> 'waiting' AND (reason = 'unroutable' OR NOT $2))sql",
                      {relay_id, only_unroutable});
}

// Relays and inboxes share their IDs.
bool has_requested_retry(int id)
{
    static pg::Query<> select(R"sql(
        SELECT FROM (SELECT attempts, next_attempt_at, since FROM outbox.parked WHERE relay_id = $1 AND state = 'parked'
                     UNION ALL
                     SELECT attempts, next_attempt_at, coalesce(failed_at, next_attempt_at)
                       FROM outbox.inbox_parked WHERE inbox_id = $1) AS parked
         WHERE attempts > 0 AND next_attempt_at = since LIMIT 1)sql");
    return !select({id}).empty();
}

std::int64_t options_hash(int relay_id)
{
    static pg::Query<std::int64_t> select(
        "SELECT coalesce(max(hashtextextended(options::text, 0)), 0) FROM outbox.relay WHERE relay_id = $1");
    return std::get<0>(select({relay_id}).at(0));
}

void release_dead(int relay_id)
{
    pg::query("UPDATE outbox.parked SET blocking = false WHERE relay_id = $1::integer AND blocking",
              {std::to_string(relay_id)});
}

std::optional<EventId> read_parked(int relay_id, const std::vector<EventId> &ids, std::size_t bytes,
                                   const std::function<void(const log::EventView &)> &sink)
{
    const log::StreamResult result = read(&parked_rows, relay_id, ids, bytes, sink);
    return result.limited ? std::optional(result.last) : std::nullopt;
}

std::optional<EventId> read_by_ids(log::EventQuery &query, const std::vector<EventId> &ids, std::size_t bytes,
                                   const std::function<void(const log::EventView &)> &sink)
{
    const log::StreamResult result = read(&query, 1, ids, bytes, sink);
    return result.limited ? std::optional(result.last) : std::nullopt;
}

bool read_from_log(EventId id, const std::function<void(const log::EventView &)> &sink)
{
    const log::StreamResult result = read(&log_rows, 1, {id}, 1, sink);
    if (result.flush_to != InvalidXLogRecPtr) // it may be sent (guarantee G3)
        pg::call([&] { XLogFlush(result.flush_to); });
    return result.shown > 0;
}

std::int64_t give_up_in_log(int relay_id, const std::vector<EventId> &ids, Reason reason, const std::string &error)
{
    const RelayOptions options = parse_options(load_options(relay_id));
    std::vector<std::int64_t> found; // retention may just have removed the others
    std::vector<std::optional<std::int64_t>> keys;
    std::vector<std::string> routing_keys;
    for (const EventId id : ids)
        read_from_log(id, [&](const log::EventView &event) {
            const OrderingKey key = ordering_key_of(event);
            found.push_back(id.value);
            keys.push_back(key ? std::optional(static_cast<std::int64_t>(*key)) : std::nullopt);
            routing_keys.push_back(options.routing_key.expand(event));
        });
    for (std::string &routing_key : routing_keys)
        routing_key = in_database(std::move(routing_key));
    const std::string event = copied_columns();
    return pg::change("INSERT INTO outbox.parked (" + event +
                          ", relay_id, key_hash, routing_key, state, reason, since, last_error) SELECT " + event +
                          ", $1, key_hash, routing_key, 'dead', $5, clock_timestamp(), $6"
                          "  FROM unnest($2, $3, $4) AS given (number, key_hash, routing_key),"
                          "       LATERAL (SELECT * FROM outbox.event WHERE id = number LIMIT 1) AS e"
                          " WHERE " OUTBOX_UNSETTLED("$1") " ON CONFLICT DO NOTHING",
                      {relay_id, found, keys, routing_keys, name_of(reason), error});
}

void write_parked(int relay_id, const ParkedChanges &changes)
{
    static pg::Query<> add(add_rows());
    static pg::Query<> change(change_rows);
    static pg::Query<> remove(remove_rows);
    write_in_pages(add, relay_id, changes.added());
    write_in_pages(change, relay_id, changes.changed());
    if (!changes.removed().empty())
        remove({relay_id, values_of(changes.removed())});
}

LOCKTAG lock_of_parked(int relay_id)
{
    return pg::advisory_lock(pg::LockClass::parked, static_cast<std::uint32_t>(relay_id), 0);
}

bool lock_parked(int relay_id)
{
    const LOCKTAG lock = lock_of_parked(relay_id);
    return pg::call([&] { return LockAcquire(&lock, ShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL; }) &&
           !pg::query("SELECT FROM outbox.relay WHERE relay_id = $1::integer", {std::to_string(relay_id)}).empty();
}

void wait_for_parked(int relay_id)
{
    pg::call([&] { (void)pg::lock_until_end(lock_of_parked(relay_id), ShareLock); });
}

void lock_parked_against_lanes(int relay_id)
{
    pg::call([&] { (void)pg::lock_until_end(lock_of_parked(relay_id), ExclusiveLock); });
}

} // namespace outbox::relay
