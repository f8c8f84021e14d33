// Keeps the values of one tenant from the others. A change makes one event, which belongs to the row's tenant after the
// change. Its headers (log/header_names.hpp) say what a destination with a tenant must get instead, so all other
// destinations still see a move as one update. Server regime.
#pragma once

#include "capture/plan/queries.hpp"
#include "log/write/append.hpp"

namespace outbox::capture {

// For an event that has the tenant of change.row. Needs the plan's ValueContext.
void mark_if_moved(const CapturePlan &plan, const Change &change, log::NewEvent *event);

// The keys and the tenant that the row's events have.
log::NewEvent context_of(const CapturePlan &plan, const Row &row);

Tenants other_tenants(const log::NewEvent &one, const log::NewEvent &other);

// For a move whose old row is unknown. `former` is the context of the row's last event.
void mark_move_from(const CapturePlan &plan, const log::NewEvent &former, const Row &row, log::NewEvent *event);

// Follows answer(), in the rule's context. The queries of a move have seen rows of two tenants, and any query may have
// run after the row had left the tenant of its event.
void keep_answers_in_tenant(const CapturePlan &plan, const Change &change, Relation table, QueryBatch *batch,
                            Answers *answers, log::NewEvent *event);

// For the payload that is made of Answers::of_arrival.
void set_payload_of_arrival(const text *payload, log::NewEvent *event);

// For each event whose queries wait for the commit, in the order of the changes.
void note_pending_tenant(const CapturePlan &plan, Operation operation, const log::NewEvent &event);

// Sets a header to these kinds of tenant, unless there are none.
void mark_tenants(const char *header, Tenants tenants, log::NewEvent *event);

} // namespace outbox::capture
