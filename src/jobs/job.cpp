#include "jobs/job.hpp"

#include "pg/json_options.hpp"

namespace outbox::jobs {

Job load_job(const std::string &id)
{
    static pg::PreparedQuery select(R"sql(
        SELECT options, relay_id, webhook_id, target, owner, coalesce(options ->> 'where', 'true'), scan_key, scan_after, scan_last
          FROM outbox.job WHERE job_id = $1::int8)sql");
    const pg::Row row = select({id}).at(0);
    const auto oid = [&](int column) { return static_cast<Oid>(std::stoul(row[column].value_or("0"))); };
    const auto options = relay::options_of_json(*row[0]);
    return {.id = id,
            .options = row[3] ? parse_backfill_options(options) : parse_replay_options(options),
            .receiver = {std::stoi(*row[1]), row[2]},
            .table = oid(3),
            .owner = oid(4),
            .filter = *row[5],
            .key = row[6],
            .after = row[7],
            .last = row[8]};
}

void save_progress(const Job &job, const Progress &progress)
{
    static pg::PreparedQuery update(R"sql(
        UPDATE outbox.job
           SET scan_key = $2, scan_after = $3, scan_last = $4, done = done + $5::int, emitted = emitted + $6::int, detail = NULL,
               state = $7, finished_at = CASE $7 WHEN 'done' THEN clock_timestamp() END
         WHERE job_id = (SELECT job_id FROM outbox.job WHERE job_id = $1::int8 AND state = 'running' FOR UPDATE SKIP LOCKED)
        RETURNING 1)sql");
    if (update({job.id, job.key, job.after, job.last, std::to_string(progress.scanned),
                std::to_string(progress.emitted), progress.finished ? "done" : "running"})
            .empty())
        throw pg::Error("job is being cancelled", ERRCODE_LOCK_NOT_AVAILABLE);
}

} // namespace outbox::jobs
