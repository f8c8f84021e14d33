// The message formats that an inbox understands: our envelope, CloudEvents in both modes, batches of either, and any
// other JSON as a payload. C++ regime, inside a transaction.
//
// The server's parser reads the body, because inboxes remember the IDs of handled events in the form that jsonb gives
// them. All text is in the database's encoding, also that of the message's properties and headers.
#pragma once

#include "inbox/inbox_options.hpp"
#include "pg/query.hpp"
#include "transport/incoming.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::inbox {

struct ParsedBody {
    // Throws pg::Error.
    explicit ParsedBody(std::string json);

    std::string text;
    Jsonb *value; // in the current memory context
};

struct DecodedEvent {
    std::string id;       // for deduplication
    std::string envelope; // JSON
    pg::Value event_type, entity_type, initiator_type, workspace_id, ordering_key;
    std::optional<std::int64_t> key_hash; // if the producer's relay has sent it
    int depth = 0;
};

// At least one. Throws pg::Error if any event is invalid.
std::vector<DecodedEvent> events_of(const transport::Incoming &message, const ParsedBody &body,
                                    const InboxOptions &options);

// Of several with this name, the last one.
pg::Value header_of(const transport::Incoming &message, std::string_view name);
std::string headers_json(const transport::Incoming &message);

} // namespace outbox::inbox
