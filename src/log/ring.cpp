// A slice is truncated under locks that keep everybody else out, so that what is checked stays true:
//
//   the slice       A transaction that wrote to it holds a lock until it ends: all of its events are visible now, or
//                   never. One that begins to write learns under its own lock that the ring has turned.
//   outbox.relay    A relay that is being made in an open transaction is not visible, and wants what is committed
//                   since.
//
// Whoever waits for such a lock makes all others wait behind him, so nobody waits for long here.
#include "log/ring.hpp"

#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/table.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
}

namespace outbox::log {

namespace {

// What lies in slices: what lanes have recorded at that time, and the log. Writers wait for the last one's lock.
constexpr const char *sliced_tables[] = {"progress", "tally", "event"};

std::string name_of(const char *table, int slice)
{
    return std::string(table) + "_" + std::to_string(slice);
}

// The position of a lane that has had nothing to record since is taken along.
void keep_last_records(int slice)
{
    pg::query("INSERT INTO outbox.progress"
              " SELECT (jsonb_populate_record(last.record, jsonb_build_object('slice', w.slice))).*"
              "   FROM outbox.slice AS w, outbox.relay AS r CROSS JOIN generate_series(0, r.lanes - 1) AS l (lane)"
              "  CROSS JOIN LATERAL (SELECT p AS record, seq FROM outbox.progress AS p"
              "                       WHERE relay_id = r.relay_id AND lane = l.lane ORDER BY seq DESC LIMIT 1) AS last"
              "  WHERE w.writing AND EXISTS (SELECT FROM outbox.progress WHERE slice = $1::smallint"
              "                                 AND relay_id = r.relay_id AND lane = l.lane AND seq = last.seq)"
              " ON CONFLICT DO NOTHING", // an earlier attempt may have done it
              {std::to_string(slice)});
}

// The server's own truncation, below the part that would tell subscribers of it, and without triggers: ours refuse it.
void truncate_tables(int slice)
{
    List *relations = NIL;
    List *oids = NIL;
    for (const char *table : sliced_tables) {
        char name[NAMEDATALEN];
        snprintf(name, sizeof(name), "%s_%d", table, slice);
        const Oid oid = pg::table_oid(name);
        relations = lappend(relations, table_open(oid, NoLock));
        oids = lappend_oid(oids, oid);
    }
    PushActiveSnapshot(GetTransactionSnapshot());
    const int nest_level = NewGUCNestLevel();
    (void)set_config_option("session_replication_role", "replica", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
                            false);
    pg::compat::truncate_unannounced(relations, oids);
    AtEOXact_GUC(true, nest_level);
    PopActiveSnapshot();
    ListCell *cell = nullptr;
    foreach (cell, relations)
        table_close(static_cast<Relation>(lfirst(cell)), NoLock);
}

} // namespace

void repair_ring()
{
    // A slice without its row may hold events, so it counts as full.
    pg::query("INSERT INTO outbox.slice (slice, until) SELECT i, clock_timestamp() FROM generate_series(0, 7) AS i"
              " WHERE i NOT IN (SELECT slice FROM outbox.slice)");
    if (pg::change("UPDATE outbox.slice SET writing = true, until = NULL"
                   " WHERE slice = 0 AND NOT EXISTS (SELECT FROM outbox.slice WHERE writing)",
                   {}) == 0)
        return;
    pg::query("DELETE FROM outbox.archiving WHERE slice = 0");
    pg::query("DELETE FROM outbox.slice_release WHERE slice = 0");
    pg::call([] { CacheInvalidateRelcacheByRelid(pg::table_oid("slice")); });
}

Turn turn_ring()
{
    if (pg::query("SELECT WHERE outbox.turn_due()").empty())
        return Turn::not_due;
    const auto free = pg::query("SELECT f.slice FROM outbox.slice AS w, outbox.slice AS f"
                                " WHERE w.writing AND NOT f.writing AND f.until IS NULL"
                                " ORDER BY (f.slice - w.slice + 8) % 8 LIMIT 1");
    if (free.empty())
        return Turn::no_slice_free;

    pg::query("UPDATE outbox.slice SET writing = false, until = clock_timestamp() WHERE writing");
    pg::query("UPDATE outbox.slice SET writing = true, since = clock_timestamp() WHERE slice = $1::smallint",
              {*free.front().front()});
    // Backends know the slice by heart until they are told.
    pg::call([] { CacheInvalidateRelcacheByRelid(pg::table_oid("slice")); });
    return Turn::done;
}

std::vector<int> slices_to_release()
{
    pg::query("DELETE FROM outbox.slice_release WHERE NOT (outbox.is_released(slice) AND outbox.may_release(slice))");
    std::vector<int> slices;
    for (const pg::Row &row :
         pg::query("SELECT slice FROM outbox.slice LEFT JOIN outbox.slice_release USING (slice)"
                   " WHERE CASE WHEN until IS NOT NULL AND released_at IS NULL THEN outbox.may_release(slice) END"
                   " ORDER BY until"))
        slices.push_back(std::stoi(row.front().value()));
    return slices;
}

bool release_slice(int slice)
{
    // The ring has turned, so no new writer comes. The next statement thus sees all that the slice will ever hold.
    if (!pg::query("SELECT FROM pg_locks WHERE relation IN ($1::regclass, $2::regclass) AND mode = 'RowExclusiveLock'"
                   "   AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
                   "   AND pid IS DISTINCT FROM pg_backend_pid()",
                   {"outbox." + name_of("event", slice), "outbox." + name_of("progress", slice)})
             .empty())
        return false;
    if (pg::change(
            "INSERT INTO outbox.slice_release (slice, relay_ids, unsettled)"
            " SELECT $1::smallint,"
            "        ARRAY(SELECT relay_id FROM outbox.relay WHERE NOT (unused AND outbox.is_dormant(relay_id))),"
            "        ARRAY(SELECT relay_id FROM outbox.unsettled_in($1::smallint))"
            "  WHERE outbox.may_release($1::smallint)"
            // Its time was never stored.
            " ON CONFLICT (slice) DO UPDATE SET relay_ids = excluded.relay_ids, unsettled = excluded.unsettled",
            {std::to_string(slice)}) == 0)
        return false;
    keep_last_records(slice);
    return true;
}

void store_release_time(int slice)
{
    pg::query("UPDATE outbox.slice_release SET released_at = clock_timestamp() WHERE slice = $1::smallint",
              {std::to_string(slice)});
}

std::vector<int> truncatable_slices()
{
    std::vector<int> slices;
    for (const pg::Row &row :
         pg::query("SELECT slice FROM outbox.slice JOIN outbox.slice_release USING (slice)"
                   " WHERE released_at IS NOT NULL AND outbox.kept_by(slice) = '{}' ORDER BY until"))
        slices.push_back(std::stoi(row.front().value()));
    return slices;
}

std::optional<SliceLook> look_at_slice(int slice)
{
    const auto rows = pg::query("SELECT pg_current_snapshot(), ARRAY(SELECT relay_id FROM outbox.unsettled_in(slice))"
                                "  FROM outbox.slice"
                                " WHERE slice = $1::smallint AND until IS NOT NULL AND outbox.kept_by(slice) = '{}'",
                                {std::to_string(slice)});
    if (rows.empty())
        return std::nullopt;
    return SliceLook{.snapshot = rows.front()[0].value(), .unsettled = rows.front()[1].value()};
}

bool claim_slice(int slice, const SliceLook &before)
{
    // As it is set locally, it is taken back when the transaction ends.
    pg::query("SELECT set_config('lock_timeout', '20ms', true)");
    pg::query("LOCK TABLE outbox.relay, outbox.archive IN SHARE MODE");
    // A table that is rewritten after the check below has taken its snapshot would look empty to it.
    pg::query("LOCK TABLE outbox.event, outbox.progress IN ACCESS SHARE MODE");
    if (pg::query("SELECT FROM outbox.slice JOIN outbox.slice_release USING (slice)"
                  " WHERE slice = $1::smallint AND until IS NOT NULL AND outbox.kept_by(slice) = '{}'"
                  "   AND released_at IS NOT NULL AND outbox.is_released(slice)"
                  "   AND NOT EXISTS (SELECT FROM outbox.unsettled_in(slice) WHERE relay_id <> ALL ($2::integer[]))",
                  {std::to_string(slice), before.unsettled})
            .empty())
        return false;
    keep_last_records(slice);

    // Others wait from here on: what took time is done, and only a transaction that has ended since can have changed
    // it.
    for (const char *table : sliced_tables)
        pg::query("LOCK TABLE outbox." + name_of(table, slice) + " IN ACCESS EXCLUSIVE MODE");
    keep_last_records(slice); // of a lane that was recording meanwhile
    return pg::query("SELECT FROM outbox." + name_of("event", slice) +
                         " WHERE xid >= pg_snapshot_xmax($1::pg_snapshot)"
                         "    OR xid = ANY (ARRAY(SELECT pg_snapshot_xip($1::pg_snapshot))) LIMIT 1",
                     {before.snapshot})
        .empty();
}

void truncate_slice(int slice)
{
    pg::query("UPDATE outbox.slice"
              "   SET highest_id = greatest(highest_id, (SELECT max(id) FROM outbox." +
                  name_of("event", slice) +
                  ")),"
                  "       truncated_until = until, until = NULL"
                  " WHERE slice = $1::smallint",
              {std::to_string(slice)});
    pg::query("DELETE FROM outbox.archiving WHERE slice = $1::smallint", {std::to_string(slice)});
    pg::query("DELETE FROM outbox.slice_release WHERE slice = $1::smallint", {std::to_string(slice)});
    pg::call([&] { truncate_tables(slice); });
}

} // namespace outbox::log
