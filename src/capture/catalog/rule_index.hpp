// The table outbox.rule_index, which leads from a name to the tables whose rules may use it.
//
// It holds names rather than OIDs, because a rule also depends on an object that takes a name later, and a restore can
// create a rule before what it reads. Rows in pg_depend would also change what DROP and pg_dump do.
//
// The index may have too many rows, but never too few: readers check each rule that they find. One row says that it is
// complete. Without that row, before an update, and during maintenance of the table, they read all rules
// instead. It is accessed like a system catalog, so privileges and the isolation level do not matter.
//
// Server regime.
#pragma once

#include "pg/array.hpp"

namespace outbox::capture {

struct IndexKey {
    std::int32_t name;
    std::int32_t scope; // usually a schema

    auto operator<=>(const IndexKey &) const = default; // NOLINT(modernize-use-nullptr): a false report
};

IndexKey index_key(std::string_view name, std::string_view scope);

// Calls visit(table, context) for each row, until it returns false. A null scope matches all. Returns false if the
// index cannot be used. It never waits.
bool search_index(const char *name, const char *scope, bool (*visit)(Oid, void *), void *context);

// Only a caller that has locked the table against all changes of its rules may remove keys.
enum class OtherKeys : std::uint8_t { keep, remove };
void write_index(Oid table, std::span<IndexKey> keys, OtherKeys others);

// Waits for the transactions that have changed a rule, calls write_all(), and marks the index as complete.
void complete_index(void (*write_all)());

} // namespace outbox::capture
