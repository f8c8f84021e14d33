#include "relay/store/installation.hpp"

#include "log/read/progress.hpp"
#include "log/as_owner.hpp"
#include "pg/query.hpp"

namespace outbox::relay {

namespace {

std::string log_id()
{
    const auto rows = pg::query("SELECT log_id FROM outbox.installation");
    if (rows.empty())
        throw pg::Error("table outbox.installation is empty", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "The keeper restores its row within 10 seconds.");
    return *rows.front().front();
}

} // namespace

std::string own_the_log()
{
    pg::query("INSERT INTO outbox.installation (database_oid) SELECT oid FROM pg_database"
              " WHERE datname = current_database() AND NOT EXISTS (SELECT FROM outbox.installation)"
              " ON CONFLICT DO NOTHING");
    const bool is_copy =
        !pg::query("UPDATE outbox.installation SET log_id = gen_random_uuid(), database_oid = here.oid"
                   "  FROM pg_database AS here WHERE here.datname = current_database() AND database_oid <> here.oid"
                   " RETURNING 1")
             .empty();
    // A restore of the server concerns only the template, and the new log_id pauses what came from there.
    if (is_copy)
        log::as_owner([] {
            pg::query("UPDATE outbox.installation SET restore_mark = DEFAULT; DELETE FROM outbox.restore_pause");
        });
    return log_id();
}

LogIdentity load_log_identity()
{
    const std::string id = log_id();
    const std::string rewinds = pg::query("SELECT count(*) FROM outbox.source_rewind").at(0).front().value();
    return {.id = id,
            .epoch = id + '/' + std::to_string(log::current_timeline()) + (rewinds == "0" ? "" : '.' + rewinds)};
}

} // namespace outbox::relay
