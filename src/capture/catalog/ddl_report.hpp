// What the server tells an event trigger about a command.
//
// Runs as whoever runs the command, who need not have any privilege on the schema outbox: our own objects are looked
// up in the catalog caches, which ask for none.
//
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

extern "C" {
#include "nodes/parsenodes.h"
}

namespace outbox::capture {

// An object, and a name: of a part of it, or its own.
struct Reported {
    Oid object;
    const char *name;   // null: none
    const char *schema; // null: the query has no third column
};

// The rows (object, name) of a query over what the server tells: a list of Reported, in the caller's memory context.
List *reported(const char *query);

// The OIDs of the tables that the command has created or altered.
List *reported_tables();

// Whether the command is an ALTER TABLE with such a part.
bool has_subcommand(Node *command, AlterTableType type);

// What oid_of gives for each row of a catalog whose column (of type oid) has the value.
List *scan_catalog(Oid catalog, AttrNumber column, Oid value, Oid (*oid_of)(HeapTuple), Oid index = InvalidOid);

// The OIDs of the tables that a table inherits from.
List *parents_of(Oid child);

// The OIDs of the objects in one catalog that depend directly on the object, by pg_depend.
List *dependents_of(Oid object_catalog, Oid object, Oid wanted_catalog);

} // namespace outbox::capture
