// The condition of a rule: an expression over the columns of one row, compiled as the WHEN of a trigger is, but run as
// the owner of the table, in the rule's settings. It must be immutable: whether the old row met it is asked when the
// row changes, and the answer must be what it was before.
//
// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

extern "C" {
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
}

namespace outbox::capture {

// Holds one row at a time.
struct Evaluation {
    ExprState *state;
    ExprContext *context;
};

struct Condition {
    Expr *expression;
    // Functions of the user's need the owner and the settings; what writes values as text may need the settings. Such
    // functions may also change rows of the table themselves, which asks again before the first answer is there: each
    // row then has an evaluation of its own. Without all that it costs nanoseconds.
    bool needs_context;
    Evaluation evaluation; // of a condition that needs none
    Oid owner;
    const char *search_path;
};

// Compiles in the current memory context; null if the rule has no condition. Raises what is wrong with it.
Condition *compile_condition(const Rule &rule, Relation table);

// Null is false.
bool meets(const Condition &condition, TupleTableSlot *row);

} // namespace outbox::capture
