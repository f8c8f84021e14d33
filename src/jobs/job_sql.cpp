// outbox.backfill() and outbox.replay() check their arguments, and leave the work to the job worker.
#include "capture/backfill/snapshot.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/rule/citus.hpp"
#include "jobs/job.hpp"
#include "log/as_owner.hpp"
#include "log/citus_nodes.hpp"
#include "pg/encoding.hpp"
#include "pg/json_options.hpp"
#include "pg/option_sql.hpp"
#include "relay/api/option_advice.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/relay_start.hpp"
#include "relay/store/worker_demand.hpp"
#include "worker/commit_actions.hpp"

extern "C" {
#include "access/table.h"
}

OUTBOX_SQL_FUNCTION(outbox_backfill)
OUTBOX_SQL_FUNCTION(outbox_replay)

namespace outbox::jobs {

namespace {

class GivenOptions {
  public:
    GivenOptions(std::string json, Options (*parse)(const std::vector<relay::Option> &)) : json_(std::move(json))
    {
        if (!json_.starts_with('{'))
            throw pg::Error("options must be a JSON object", ERRCODE_INVALID_PARAMETER_VALUE,
                            R"(For example: {"max_rate": 1000}.)");
        relay::with_sql_errors([&] { parse(pg::options_of_json(json_)); });
        relay::warn_of_likely_mistakes(json_);
    }

    const std::string &json() const { return json_; }
    pg::Value operator[](const char *key) const
    {
        return pg::select_value<pg::Value>("SELECT $1::jsonb ->> $2", {json_, key});
    }

  private:
    std::string json_;
};

// Undelivered events outlive their job, also in a dump. A job with the same ID would discard them if it is cancelled.
JobId unused_job_id()
{
    relay::skip_restored_ids();
    for (;;) {
        const auto rows = pg::select<JobId>(R"sql(
            SELECT new_id FROM nextval('outbox.relay_id') AS new_id
             WHERE NOT EXISTS (SELECT FROM outbox.parked WHERE new_id::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay'))
               AND NOT EXISTS (SELECT FROM (SELECT headers FROM outbox.carried_event
                                            UNION ALL SELECT headers FROM outbox.event WHERE xid = '2') AS carried
                                WHERE new_id::text IN (headers ->> 'outbox-backfill', headers ->> 'outbox-replay'))
               AND NOT EXISTS (SELECT FROM outbox.webhook_delivery WHERE job_id = new_id))sql");
        if (!rows.empty())
            return std::get<0>(rows.front());
    }
}

std::int64_t insert_job(const Job &job, const GivenOptions &options, std::int64_t total)
{
    pg::call([] { relay::announce_relay_change_at_commit(); });
    const auto id = pg::select_value<JobId>(R"sql(
        WITH old AS (DELETE FROM outbox.job
                      WHERE job_id IN (SELECT job_id FROM outbox.job WHERE finished_at < now() - interval '30 days' FOR UPDATE SKIP LOCKED))
        INSERT INTO outbox.job (options, relay_id, webhook_id, target, owner, scan_after, scan_last, total, job_id)
        VALUES ($1::jsonb || coalesce((SELECT jsonb_build_object('webhook', name) FROM outbox.webhook WHERE webhook_id = $3), '{}'),
                $2, $3, nullif($4, 0), nullif($5, 0), $6, $7, $8, $9) RETURNING job_id)sql",
                                            {options.json(), job.receiver.relay_id(), job.receiver.webhook_id(),
                                             job.table, job.owner, job.after, job.last, total, unused_job_id()});
    relay::warn_if_slots_are_short();
    return id;
}

std::int64_t start_backfill(Oid table, Oid owner, const GivenOptions &options)
{
    const std::string where = options["where"].value_or("true");
    capture::Backfill backfill{table, owner, where.c_str()};
    const capture::Snapshots names = pg::call([&] { return capture::emit_snapshots(&backfill, 0); });
    const std::int64_t total = pg::call([&] { return capture::estimated_rows(table); });
    std::int64_t id = 0;
    log::as_owner([&] {
        const Job job{
            .receiver = Receiver::named(options["relay"], options["webhook"]), .table = table, .owner = owner};
        const relay::Filter &filter = job.receiver.filter();
        if ((names.entity_type != nullptr && !filter.entities.passes(pg::utf8(names.entity_type))) ||
            (names.event_type != nullptr && !filter.event_types.passes(pg::utf8(names.event_type))))
            throw pg::Error("the filter of the relay or webhook excludes the snapshot events",
                            ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                            R"(Add "*.snapshot" to its "event_types", and check its "entities".)");
        id = insert_job(job, options, total);
    });
    return id;
}

std::int64_t start_replay(const std::string &relay, const GivenOptions &options)
{
    const pg::Value from = options["from"];
    if (!from)
        throw pg::Error("option \"from\" is required", ERRCODE_INVALID_PARAMETER_VALUE,
                        R"(Use a timestamp, "2 hours ago" or "beginning".)");
    const std::int64_t first =
        is_keyword(*from, "beginning")
            ? pg::select_value<std::int64_t>("SELECT coalesce(max(highest_id), 0) + 1 FROM outbox.slice")
            : std::max<std::int64_t>(relay::first_id_of("from", *from).value, 1);
    const pg::Value to = options["to"];
    const std::int64_t end = to ? relay::first_id_of("to", *to, relay::Future::allowed).value : INT64_MAX;
    if (end <= first)
        throw pg::Error(R"(option "to" must be later than "from")", ERRCODE_INVALID_PARAMETER_VALUE,
                        R"(Omit "to" to replay until now.)");
    Job job{.receiver = Receiver::named(relay, options["webhook"]), .after = std::to_string(first - 1)};
    const auto [last, count] =
        pg::select<std::string, std::int64_t>(
            "SELECT coalesce(max(id), 0), count(*) FROM outbox.event WHERE id > $1 AND id < $2", {first - 1, end})
            .at(0);
    require_retained(first - 1);
    job.last = last;
    if (job.receiver.is_mirror())
        pg::warn("a replay can put older states of rows into the copy of a mirror",
                 "outbox.backfill() sends their current state. If the replay has a TRUNCATE, or lacks the delete of a "
                 "row, empty the copy before that backfill.");
    log::warn_of_other_nodes();
    return insert_job(job, options, count);
}

} // namespace

} // namespace outbox::jobs

using namespace outbox;

Datum outbox_backfill(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"target", "options"});
    Relation table = capture::open_tracked(PG_GETARG_OID(0));
    if (capture::citus_kind(RelationGetRelid(table)) != capture::CitusKind::none)
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("cannot backfill table \"%s\" as a whole", RelationGetRelationName(table)),
                errdetail("Its rows are in shards, and each node must send its own to keep them in order."),
                errhint("Call outbox.backfill() for each shard, with run_command_on_shards()."));
    const Oid owner = capture::owner_of_rule(capture::main_trigger(table), table);
    table_close(table, NoLock);
    PG_RETURN_INT64(pg::entry([&] {
        return jobs::start_backfill(PG_GETARG_OID(0), owner,
                                    {pg::jsonb_argument(fcinfo, 1), jobs::parse_backfill_options});
    }));
}

Datum outbox_replay(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "options"});
    PG_RETURN_INT64(pg::entry([&] {
        return jobs::start_replay(pg::text_argument(fcinfo, 0),
                                  {pg::jsonb_argument(fcinfo, 1), jobs::parse_replay_options});
    }));
}
