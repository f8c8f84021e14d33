#include "capture/guard/citus_notes.hpp"

#include "capture/rule/citus.hpp"
#include "log/as_owner.hpp"
#include "pg/compat.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// The coordinator is in the middle of a command, so this must lock none of the tables. The query runs in another
// session even on the coordinator, because only that still sees the trigger of a table that is being rebuilt.
constexpr const char *select_committed_comments = R"sql(
    SELECT success, result FROM run_command_on_coordinator($$
        SELECT pg_catalog.json_agg(found) FROM (
            SELECT nspname, relname, tgname, description
              FROM pg_catalog.pg_description
              JOIN pg_catalog.pg_trigger AS t ON (t.tableoid, t.oid) = (classoid, objoid)
              JOIN pg_catalog.pg_class AS c ON c.oid = tgrelid
              JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace) AS found$$))sql";

// $5 says whether the names end in the ID of a shard. Citus shortens a long name for that, and then only its catalog
// has the original. It lists a moved shard, but not yet a new one.
constexpr const char *select_comment_of_original = R"sql(
    SELECT description
      FROM json_to_recordset(nullif($1, '')::json) AS found (nspname text, relname text, tgname text, description text),
           LATERAL (SELECT CASE WHEN $5 THEN substring($4 FROM '_\d+$') ELSE '' END) AS s (suffix)
     WHERE nspname = $2 AND tgname || suffix = $4
       AND (relname || suffix = $3 OR relname IN (SELECT c.relname FROM pg_dist_shard JOIN pg_class AS c ON c.oid = logicalrelid
                                                   WHERE shardid = nullif(substr(suffix, 2, 18), '')::bigint)))sql";

// A transaction can create thousands of shards, and connects only once. Empty: there are no comments.
const std::string &committed_comments()
{
    static LocalTransactionId read_in = InvalidLocalTransactionId;
    static std::string comments;
    if (read_in != pg::compat::my_local_transaction_id()) {
        const auto [success, result] = pg::select<bool, pg::Value>(select_committed_comments).at(0);
        if (!success)
            pg::warn("could not read the former names of hidden columns from the Citus coordinator: " +
                         result.value_or(""),
                     "If you add a column that replaces a hidden one, hide it with outbox.alter_rule().");
        comments = success ? result.value_or("") : "";
        read_in = pg::compat::my_local_transaction_id();
    }
    return comments;
}

} // namespace

void inherit_notes(const Trigger &trigger, Relation table)
{
    const bool is_shard = is_shard_trigger(RelationGetRelid(table), trigger.tgname);
    const bool may_be_rebuilt = table->rd_createSubid != InvalidSubTransactionId && !is_citus_worker();
    if (!(is_shard || may_be_rebuilt) || !OidIsValid(get_relname_relid("pg_dist_node", PG_CATALOG_NAMESPACE)) ||
        GetComment(trigger.tgoid, TriggerRelationId, 0) != nullptr)
        return;
    const char *schema = get_namespace_name(RelationGetNamespace(table));
    const char *name = pstrdup(RelationGetRelationName(table));
    pg::entry([&] {
        log::as_owner([&] {
            for (const auto &row : pg::select<std::string>(
                     select_comment_of_original, {committed_comments(), schema, name, trigger.tgname, is_shard}))
                pg::call([&] {
                    CreateComments(trigger.tgoid, TriggerRelationId, 0, std::get<0>(row).c_str());
                    CommandCounterIncrement();
                });
        });
    });
}

} // namespace outbox::capture
