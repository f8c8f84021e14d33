// Citus's tables. Such a table has no rows of its own: they lie in shards, which are ordinary tables on any node. Citus
// copies the table's triggers to each shard, and appends the shard's ID to the names of both. So each node captures
// its shards into its own log. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::capture {

enum class CitusKind : std::uint8_t {
    none,        // an ordinary table, which includes a shard
    local,       // one shard, on the coordinator
    distributed, // by hash or by schema; each row is in one place
    replicated,  // each row is on several nodes, as in a reference table
    other,       // by range or by append
};

// Whether this database has Citus's catalog. Cheap, unlike the next two, which read that catalog.
bool has_citus();
bool is_citus_worker();
CitusKind citus_kind(Oid table);

// Whether the name is `original` with the ID of a shard appended.
bool is_name_on_shard(std::string_view name, std::string_view original);

// Whether this is a shard, and Citus's copy of a trigger. Citus lists a shard only after it has created its triggers,
// so this goes by the names.
bool is_shard_trigger(Oid table, const char *trigger);

// InvalidOid: no table has the name that precedes the ID of the shard.
Oid table_of_shard(Oid shard);

} // namespace outbox::capture
