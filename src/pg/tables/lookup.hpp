// Finds tables without locking them, so a result may be outdated. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "utils/lsyscache.h"
}

namespace outbox::pg {

// `node` is a RangeVar or a qualified name. InvalidOid: there is no such relation.
inline Oid named_relation(void *node)
{
    return RangeVarGetRelid(
        IsA(node, RangeVar) ? castNode(RangeVar, node) : makeRangeVarFromNameList(castNode(List, node)), NoLock, true);
}

// The parent comes first. A table that is no partition has none, even if it inherits.
inline List *partition_ancestors(Oid table)
{
    return get_rel_relispartition(table) ? get_partition_ancestors(table) : NIL;
}

} // namespace outbox::pg
