// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/nodeFuncs.h"
}

namespace outbox::pg {

// Visits the children of a node that the parser returned (15 declares the visitor without parameters).
inline bool walk_raw_tree(Node *node, bool (*visit)(Node *, void *), void *context)
{
#if PG_VERSION_NUM >= 160000
    const auto visitor = visit;
#else
    const auto visitor = reinterpret_cast<bool (*)()>(reinterpret_cast<void (*)()>(visit));
#endif
    return raw_expression_tree_walker(node, visitor, context);
}

} // namespace outbox::pg
