// Notices about rules that work, but probably not as their author expects, such as one without a soft delete. Each
// names the key to set. They are guesses, so none changes or refuses a rule. Server regime.
#pragma once

#include "capture/plan/plan.hpp"

extern "C" {
#include "nodes/parsenodes.h"
}

namespace outbox::capture {

// `given` is the rule before its defaults were filled in.
void advise_on_rule(Relation table, const Rule &given, const Rule &rule);

// Warns of lists without an index.
void advise_on_lists(const Rule &rule, const CapturePlan &plan);

// In the event trigger, after the command.
void advise_on_alter(const AlterTableStmt &alter);
void advise_on_inheritance(Node *command);

} // namespace outbox::capture
