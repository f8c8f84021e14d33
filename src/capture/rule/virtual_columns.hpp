// Virtual generated columns. A trigger's row holds null in their place, so capture computes those that a rule uses. It
// computes no others, because an expression can fail for a row that the server has accepted.
//
// A partition may have an expression of its own. That of the table `written_for` counts, as in a query of that table.
//
// Server regime.
#pragma once

#include "capture/json/columns.hpp"
#include "capture/rule/row_expression.hpp"
#include "pg/array.hpp"
#include "pg/tables/definitions.hpp"

namespace outbox::capture {

// Returns the expression over stored columns alone.
Node *expand_virtual_columns(Node *expression, Relation table, Oid written_for);

// The Vars of the stored columns that give a column its value. For a stored column, that is the column itself.
List *stored_inputs(Relation table, Oid written_for, int index);

class VirtualColumns {
  public:
    // Compiles in the current memory context. Does nothing for a stored column, or one that it has already.
    void add(Relation table, Oid written_for, Oid owner, int index);
    bool empty() const { return columns_.empty(); }

    // The whole row with these columns filled in, in the current memory context. Stored values point into the slot.
    Row row_of(TupleTableSlot *slot) const;
    HeapTuple tuple_of(TupleTableSlot *slot) const;

  private:
    struct Computed {
        int index;
        RowExpression expression;
    };

    Oid table_ = InvalidOid;
    pg::Vector<Computed> columns_;
};

} // namespace outbox::capture
