// The event that a change makes. Server regime.
#pragma once

#include "capture/event/key_lock.hpp"
#include "capture/plan/change.hpp"

namespace outbox::capture {

class QueryBatch;

enum class Purpose {
    log,          // takes the event's id, and before that, if the rule has queries, the lock of its ordering key
    log_unlocked, // the same without the lock
    reconcile,    // like log, but for an earlier change, which the user in the statement's tag did not make
    commit,       // leaves the queries, the lists and then the payload to complete_event()
    preview,      // only to be looked at
};

// What the event of the row names it by. Raises not_null_violation.
text *entity_id_of(const CapturePlan &plan, const Row &row, Relation table);

// The values of its entity_id, under a coalescing rule.
KeyValues key_values_of(const CapturePlan &plan, const Row &row);

// A coalescing rule locks the entity instead of its ordering key, which the rows of its lists do not know.
KeyHash entity_key_of(const CapturePlan &plan, const Row &row);
KeyHash key_to_lock(const CapturePlan &plan, const Row &row, const log::NewEvent &event);

struct Initiator {
    text *id; // null: unknown
    text *type;
};

// From the rule's settings, the statement's tag, or else these columns of the row. Needs the plan's ValueContext.
Initiator initiator_of(const CapturePlan &plan, const ColumnList &columns, const Row &row,
                       Purpose purpose = Purpose::log);

// Reads the lists of a rule that has some. Needs the plan's ValueContext.
const ListMembers *lists_of(const CapturePlan &plan, const Change &change, Purpose purpose);

// Returns false if there is no event to write: the operation is not captured, or data_query found no row. What the
// event points to lies in CurrentMemoryContext. The caller must keep its headers. Raises what is wrong with the row or
// with the rule's SQL.
bool make_event(CapturePlan *plan, const Change &change, Relation table, Purpose purpose, log::NewEvent *event);

// The rest of make_event() after Purpose::commit. The caller holds the key's lock and has entered the rule's context
// if the rule has queries.
bool complete_event(CapturePlan *plan, const Change &change, Relation table, QueryBatch *batch, log::NewEvent *event);

} // namespace outbox::capture
