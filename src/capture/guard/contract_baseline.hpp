// A schema-only dump has the contracts, but not their history. Such a contract gets its first version just before the
// first command that could break it. The restore itself cannot record one, because the history may still be loaded.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
}

namespace outbox::capture {

// Takes a list of StoredRule, and the command that is about to run, if there is one.
void record_baselines(List *rules, Node *statement = nullptr);

// Before a utility statement runs.
void record_baselines_before(Node *statement);

} // namespace outbox::capture
