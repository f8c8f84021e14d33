#include "capture/reconcile/known_events.hpp"

#include "log/as_owner.hpp"
#include "log/read/position.hpp"
#include "pg/nested_settings.hpp"
#include "pg/typed_query.hpp"

#include <span>

extern "C" {
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
}

namespace outbox::capture {

namespace {

constexpr long rows_at_a_time = 1000;

// Two hashes of an entity's id: as good as the id, and small.
struct EntityKey {
    std::uint64_t hashes[2];
};

struct Latest {
    EntityKey key; // must come first
    std::int64_t id;
    TimestampTz created_at;
};

EntityKey key_of(const text *entity_id)
{
    EntityKey key{};
    for (std::uint64_t seed = 0; seed < std::size(key.hashes); seed++)
        key.hashes[seed] = hash_bytes_extended(reinterpret_cast<const unsigned char *>(VARDATA_ANY(entity_id)),
                                               static_cast<int>(VARSIZE_ANY_EXHDR(entity_id)), seed);
    return key;
}

const Latest *find(const KnownEvents &known, const text *entity_id)
{
    const EntityKey key = key_of(entity_id);
    return static_cast<const Latest *>(hash_search(known.latest, &key, HASH_FIND, nullptr));
}

Datum value(HeapTuple row, int column)
{
    bool is_null = false;
    return SPI_getbinval(row, SPI_tuptable->tupdesc, column, &is_null);
}

std::string current_snapshot()
{
    static pg::Query<std::string> select("SELECT pg_catalog.pg_current_snapshot()");
    return std::get<0>(select().at(0));
}

// Naming the finished transactions keeps the index scan away from the events of this one and of other open ones.
std::vector<std::string> finished_between(const log::Snapshot &before, const log::Snapshot &now)
{
    std::vector<std::string> finished;
    const auto add = [&](std::uint64_t xid) {
        if (now.sees(xid) && xid != U64FromFullTransactionId(GetTopFullTransactionIdIfAny()))
            finished.push_back(std::to_string(xid));
    };
    std::ranges::for_each(before.xip, add);
    for (std::uint64_t xid = before.xmax; xid < now.xmax; xid++)
        add(xid);
    return finished;
}

void remember(HTAB *latest, const text *entity_id, std::int64_t id, TimestampTz created_at)
{
    const EntityKey key = key_of(entity_id);
    bool found = false;
    auto *entry = static_cast<Latest *>(hash_search(latest, &key, HASH_ENTER, &found));
    entry->id = found ? std::max(entry->id, id) : id;
    entry->created_at = found ? std::max(entry->created_at, created_at) : created_at;
}

// entity_ids null: of all.
KnownEvents read(const text *entity_type, log::EventId since, const Datum *entity_ids)
{
    HASHCTL control{};
    control.keysize = sizeof(EntityKey);
    control.entrysize = sizeof(Latest);
    control.hcxt = CurrentMemoryContext;
    KnownEvents known{.entity_type = entity_type,
                      .latest =
                          hash_create("outbox known events", 1024, &control, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT),
                      .snapshot = makeStringInfo()};

    const log::CallerIdentity caller = log::become_log_owner();
    pg::entry([&] {
        const std::string now = current_snapshot();
        pg::call([&] { appendStringInfoString(known.snapshot, now.c_str()); });
    });
    Oid types[] = {TEXTOID, INT8OID, TEXTARRAYOID};
    Datum values[] = {PointerGetDatum(entity_type), Int64GetDatum(since.value),
                      entity_ids != nullptr ? *entity_ids : Datum{0}};
    const char nulls[] = {' ', ' ', entity_ids != nullptr ? ' ' : 'n'};
    Portal events = SPI_cursor_open_with_args(
        nullptr,
        "SELECT entity_id, pg_catalog.max(id), pg_catalog.max(created_at) FROM outbox.event"
        " WHERE entity_type OPERATOR(pg_catalog.=) $1 AND id OPERATOR(pg_catalog.>=) $2 AND entity_id IS NOT NULL"
        "   AND ($3 IS NULL OR entity_id OPERATOR(pg_catalog.=) ANY ($3))"
        "   AND headers -> 'outbox-to-relay' IS NULL" // a backfill or replay reaches only one receiver
        " GROUP BY entity_id",
        3, types, values, nulls, false, 0);
    log::become_caller(caller);
    for (;;) {
        SPI_cursor_fetch(events, true, rows_at_a_time);
        if (SPI_processed == 0)
            break;
        for (HeapTuple row : std::span(SPI_tuptable->vals, SPI_processed))
            remember(known.latest, DatumGetTextPP(value(row, 1)), DatumGetInt64(value(row, 2)),
                     DatumGetTimestampTz(value(row, 3)));
        SPI_freetuptable(SPI_tuptable);
    }
    SPI_cursor_close(events);
    return known;
}

} // namespace

KnownEvents read_known_events(const text *entity_type, log::EventId since)
{
    return read(entity_type, since, nullptr);
}

KnownEvents read_events_of(const text *entity_type, Datum entity_ids)
{
    return read(entity_type, {0}, &entity_ids);
}

log::EventId latest_event(const KnownEvents &known, const text *entity_id)
{
    const Latest *latest = find(known, entity_id);
    return {latest != nullptr ? latest->id : 0};
}

bool has_event_since(const KnownEvents &known, const text *entity_id, TimestampTz time)
{
    const Latest *latest = find(known, entity_id);
    return latest != nullptr && latest->created_at >= time;
}

void catch_up(const KnownEvents &known)
{
    static pg::Query<std::string, std::int64_t, TimestampTz> select(R"sql(
        SELECT entity_id, max(id), (extract(epoch FROM max(created_at) - '2000-01-01 00:00+00') * 1e6)::bigint FROM outbox.event
         WHERE xid = ANY ($1::xid8[]) AND entity_type = $2 AND entity_id IS NOT NULL AND headers -> 'outbox-to-relay' IS NULL
         GROUP BY entity_id)sql");
    const char *entity_type = text_to_cstring(known.entity_type);
    pg::entry([&] {
        const std::string now = current_snapshot();
        const auto finished = finished_between(log::Snapshot::parse(known.snapshot->data), log::Snapshot::parse(now));
        if (finished.empty())
            return;
        log::as_owner([&] {
            pg::call([] {
                pg::set_nested({{"enable_seqscan", "off"}, {"jit", "off"}, {"plan_cache_mode", "force_generic_plan"}});
            });
            for (const auto &row : select({finished, entity_type}))
                pg::call([&] {
                    const auto &[entity_id, id, created_at] = row;
                    remember(known.latest, cstring_to_text(entity_id.c_str()), id, created_at);
                });
        });
        resetStringInfo(known.snapshot);
        pg::call([&] { appendStringInfoString(known.snapshot, now.c_str()); });
    });
}

void add_own_event(const KnownEvents &known, const text *entity_id)
{
    remember(known.latest, entity_id, 0, GetCurrentTimestamp());
}

} // namespace outbox::capture
