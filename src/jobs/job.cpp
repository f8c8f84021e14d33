#include "jobs/job.hpp"

#include "pg/json_options.hpp"

namespace outbox::jobs {

Job load_job(JobId id)
{
    static pg::Query<std::string, int, WebhookId, Oid, Oid, std::string, pg::Value, pg::Value, pg::Value> select(R"sql(
        SELECT options, relay_id, webhook_id, coalesce(target, 0), coalesce(owner, 0), coalesce(options ->> 'where', 'true'),
               scan_key, scan_after, scan_last
          FROM outbox.job WHERE job_id = $1)sql");
    const auto [json, relay_id, webhook_id, table, owner, filter, key, after, last] = select({id}).at(0);
    const auto given = pg::options_of_json(json);
    const Options options = OidIsValid(table) ? parse_backfill_options(given) : parse_replay_options(given);
    return {id, options, {relay_id, webhook_id}, table, owner, filter, key, after, last};
}

void save_progress(const Job &job, const Progress &progress)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.job
           SET scan_key = $2, scan_after = $3, scan_last = $4, done = done + $5, emitted = emitted + $6, detail = NULL,
               state = $7, finished_at = CASE $7 WHEN 'done' THEN clock_timestamp() END
         WHERE job_id = (SELECT job_id FROM outbox.job WHERE job_id = $1 AND state = 'running' FOR UPDATE SKIP LOCKED)
        RETURNING 1)sql");
    if (update({job.id, job.key, job.after, job.last, progress.scanned, progress.emitted,
                progress.finished ? "done" : "running"})
            .empty())
        throw pg::Error("job is being cancelled", ERRCODE_LOCK_NOT_AVAILABLE);
}

} // namespace outbox::jobs
