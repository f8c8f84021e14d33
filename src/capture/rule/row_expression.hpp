// An immutable expression over the columns of one row, which runs as a rule's owner and in the rule's settings. Server
// regime.
#pragma once

#include "pg/postgres.hpp"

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

struct RowExpression {
    Expr *expression;
    // Functions of the user's need the owner and the settings; what writes values as text may need the settings. Such
    // functions may also change rows of the table themselves, which asks again before the first answer is there: each
    // row then has an evaluation of its own. Without all that it costs nanoseconds.
    bool needs_context;
    Evaluation evaluation; // of an expression that needs none
    Oid owner;
    const char *search_path;
};

// Compiles in the current memory context. The caller has entered the rule's context, because functions of constants are
// called now.
RowExpression compile_expression(Node *analyzed, Oid owner, const char *search_path);

// `by_value` and `length` describe the expression's type. The result is in the current memory context.
NullableDatum evaluate(const RowExpression &expression, TupleTableSlot *row, bool by_value, int length);

} // namespace outbox::capture
