#include "jobs/job_status.hpp"

#include "pg/catalog_version.hpp"

namespace outbox::jobs {

namespace {

void store(JobId id, const char *state, const std::string &detail, const pg::Value &sqlstate = {})
{
    const std::int64_t changed = pg::change(R"sql(
        UPDATE outbox.job SET state = $2, detail = $3, finished_at = CASE $2 WHEN 'failed' THEN clock_timestamp() END
         WHERE job_id = (SELECT job_id FROM outbox.job
                          WHERE job_id = $1 AND state = 'running' AND (state, detail) IS DISTINCT FROM ($2, $3)
                            FOR UPDATE SKIP LOCKED))sql",
                                            {id, state, detail});
    if (changed > 0 && pg::has_catalog(pg::Catalog::v1_2))
        pg::change("UPDATE outbox.job SET sqlstate = $2 WHERE job_id = $1", {id, sqlstate});
}

// The view shows an error of user code to most roles as its SQLSTATE. An older view cannot hide the message, so only
// the server log has it then.
void store_error(JobId id, const char *state, const std::exception &error)
{
    const auto *of_user = dynamic_cast<const UserCodeError *>(&error);
    if (of_user == nullptr)
        return store(id, state, error.what());
    const std::string sqlstate = unpack_sql_state(of_user->sqlstate());
    const bool view_hides_message = pg::has_catalog(pg::Catalog::v1_2);
    store(id, state, view_hides_message ? error.what() : "backfill failed (SQLSTATE " + sqlstate + ")", sqlstate);
}

} // namespace

void show_waiting(JobId id, const std::string &reason)
{
    store(id, "running", reason);
}

void show_error(JobId id, const std::exception &error)
{
    store_error(id, "running", error);
}

void mark_failed(JobId id, const std::exception &error)
{
    store_error(id, "failed", error);
}

} // namespace outbox::jobs
