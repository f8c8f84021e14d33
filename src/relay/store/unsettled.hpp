// Which events of the log a relay has yet to settle, as a condition on single ones. outbox.unsettled() finds them among
// many.
#pragma once

// On a row `e` of outbox.event; relay: an expression for its id.
#define OUTBOX_UNSETTLED(relay)                                                                                        \
    "outbox.state_of(" relay ", outbox.lane_of(" relay ", e.id, e.event_type, e.entity_type, e.entity_id,"             \
    " e.ordering_key, e.initiator_type), e.id, e.xid) <> 'processed'"                                                  \
    " AND coalesce(e.headers ->> 'outbox-to-relay' = (" relay ")::text, true)"
