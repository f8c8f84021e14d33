#include "retention/archive.hpp"

#include "log/as_owner.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/worker_demand.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "pg/option_sql.hpp"
#include "pg/secret_statements.hpp"
#include "relay/store/restore_pause.hpp"

OUTBOX_SQL_FUNCTION(outbox_archive_to)

namespace outbox::relay {

namespace {

constexpr const char *options_hint =
    "Use {\"table\": \"schema.name\"} or {\"command\": \"...\"}, or null to disable archiving.";

// The worker is a superuser, and what hangs on a table runs with it: triggers, defaults, checks. So the table must
// belong to whom the log belongs to, and so must its partitions, and its schema, whose owner could put another one in
// its place.
Archive table_archive(const std::string &name)
{
    const auto rows = pg::query(
        "SELECT c.oid::regclass,"
        "       c.relowner = log.relowner AND NOT EXISTS (SELECT FROM pg_partition_tree(c.oid) JOIN pg_class AS p"
        "                                                     ON p.oid = relid WHERE p.relowner <> log.relowner),"
        "       pg_get_userbyid(log.relowner),"
        "       string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum),"
        "       count(*) FILTER (WHERE a.attname IN ('event_id', 'payload')),"
        "       bool_and(log.relowner = CASE n.nspowner WHEN 'pg_database_owner'::regrole THEN d.datdba ELSE "
        "n.nspowner END)"
        "  FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace CROSS JOIN pg_class AS log"
        "  JOIN pg_database AS d ON d.datname = current_database()"
        "  LEFT JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND "
        "a.attgenerated = ''"
        "        AND a.attname IN (SELECT attname FROM pg_attribute WHERE attrelid = log.oid AND attnum > 0)"
        " WHERE c.oid = to_regclass($1) AND c.relkind IN ('r', 'p', 'f') AND log.oid = 'outbox.event'::regclass"
        "   AND c.relnamespace <> log.relnamespace"
        " GROUP BY c.oid, c.relowner, log.relowner",
        {name});
    if (rows.empty())
        throw OptionError(
            "table \"" + name + "\" does not exist, or events cannot be archived in it",
            "Use a schema-qualified name. To create a table, run CREATE TABLE archive.event (LIKE outbox.event).");
    const pg::Row &row = rows.front();
    if (row[1] != "t")
        throw OptionError("table \"" + name + "\", or a partition of it, does not belong to role \"" + row[2].value() +
                              "\"",
                          "Archiving runs as that role. Use ALTER TABLE ... OWNER TO to transfer the table.");
    if (row[5] != "t")
        throw OptionError("the schema of table \"" + name + "\" does not belong to role \"" + row[2].value() + "\"",
                          "Archiving runs as that role. Create the table in a schema that the role owns.");
    if (row[4] != "2")
        throw OptionError("table \"" + name + "\" lacks column \"event_id\" or \"payload\"",
                          "Add both columns. The other columns of outbox.event are optional.");
    return {.table = row[0].value(), .columns = row[3].value(), .command = {}};
}

Archive archive_of(const pg::Row &row)
{
    if (row[0])
        return table_archive(*row[0]);
    return {.table = {}, .columns = {}, .command = row[1].value()};
}

// options: a JSON text. Raises what is wrong with it.
void set_archive(const std::string &options)
{
    const auto rows = pg::query("SELECT o ->> 'table', o ->> 'command'"
                                "  FROM CAST($1 AS jsonb) AS o"
                                " WHERE jsonb_typeof(o) = 'object' AND (SELECT count(*) FROM jsonb_object_keys(o)) = 1"
                                "   AND 'string' IN (jsonb_typeof(o -> 'table'), jsonb_typeof(o -> 'command'))"
                                // A shell that is given nothing to do succeeds.
                                "   AND coalesce(o ->> 'table', o ->> 'command') ~ '[^[:space:]]'",
                                {options});
    if (rows.empty())
        throw OptionError("invalid archive", options_hint); // a command may have a secret
    (void)archive_of(rows.front());
    pg::query("INSERT INTO outbox.archive (options) VALUES ($1::jsonb)", {options});
    log::as_owner([] { pg::query("UPDATE outbox.archive SET log_id = $1::uuid", {own_the_log()}); });
    end_restore_pause(id_of_archive);
}

} // namespace

std::optional<Archive> load_archive()
{
    const auto rows = pg::query("SELECT options ->> 'table', options ->> 'command' FROM outbox.archive FOR SHARE");
    return rows.empty() ? std::nullopt : std::optional(archive_of(rows.front()));
}

std::optional<ArchiveTask> next_archive_task(const std::vector<int> &busy)
{
    if (pg::select_value<bool>("SELECT outbox.archive_is_paused()", {}))
        return std::nullopt;
    std::string passed_over;
    for (const int slice : busy)
        passed_over += (passed_over.empty() ? "" : ",") + std::to_string(slice);
    const auto rows = pg::query(
        "SELECT s.slice, coalesce(a.last_id, 0), coalesce(a.events, 0)"
        "  FROM outbox.slice AS s LEFT JOIN outbox.archiving AS a USING (slice)"
        " WHERE EXISTS (SELECT FROM outbox.archive) AND s.until IS NOT NULL"
        // A time further away than any wait was told by a clock that has been set back since.
        "   AND coalesce(a.retry_at NOT BETWEEN clock_timestamp() AND clock_timestamp() + interval '5 minutes', true)"
        "   AND s.slice <> ALL ($1::smallint[]) AND outbox.kept_by(s.slice) = '{archive}'"
        " ORDER BY s.until LIMIT 1",
        {"{" + passed_over + "}"});
    if (rows.empty())
        return std::nullopt;
    const pg::Row &row = rows.front();
    return ArchiveTask{
        .slice = std::stoi(row[0].value()), .last = {std::stoll(row[1].value())}, .events = std::stoll(row[2].value())};
}

std::string archive_setting()
{
    const auto rows = pg::query("SELECT options FROM outbox.archive");
    return rows.empty() ? "" : rows.front().front().value();
}

void record_archive_start(int slice)
{
    pg::query("INSERT INTO outbox.archiving (slice, total)"
              " SELECT $1::smallint, count(*) FROM outbox.event WHERE slice = $1::smallint"
              " ON CONFLICT (slice) DO UPDATE SET total = excluded.total, retry_at = NULL",
              {std::to_string(slice)});
}

void record_archived(const ArchiveTask &task, bool safely)
{
    pg::query("UPDATE outbox.archiving SET last_id = $2::bigint, events = $3::bigint" +
                  std::string(safely ? ", failures = 0, error = NULL" : "") + " WHERE slice = $1::smallint",
              {std::to_string(task.slice), std::to_string(task.last.value), std::to_string(task.events)});
}

void record_archive_end(int slice)
{
    pg::query("UPDATE outbox.archiving SET done_at = clock_timestamp(), retry_at = NULL, error = NULL"
              " WHERE slice = $1::smallint",
              {std::to_string(slice)});
}

void record_archive_failure(int slice, const std::string &error)
{
    pg::query("INSERT INTO outbox.archiving AS a (slice, failures, retry_at, error)"
              " VALUES ($1::smallint, 1, clock_timestamp() + interval '1 second', $2)"
              " ON CONFLICT (slice) DO UPDATE SET failures = a.failures + 1, error = excluded.error,"
              "    retry_at = clock_timestamp() + least(2 ^ least(a.failures, 20), 300) * interval '1 second'",
              {std::to_string(slice), error});
}

} // namespace outbox::relay

Datum outbox_archive_to(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::hide_current_statement();
    pg::require_preload();
    pg::entry([&] {
        pg::query("LOCK TABLE outbox.archive IN SHARE ROW EXCLUSIVE MODE"); // one at a time: the last one counts
        pg::query("DELETE FROM outbox.archive");
        pg::query("DELETE FROM outbox.archiving"); // of slices that are not truncated yet, the new one gets all
        if (PG_ARGISNULL(0))
            return;
        relay::with_sql_errors([&] { relay::set_archive(pg::jsonb_argument(fcinfo, 0)); });
        relay::warn_if_slots_are_short();
    });
    PG_RETURN_VOID();
}
