// Turns a received message into events. formats.hpp knows the formats. C++
// regime, inside a transaction.
#pragma once

#include "base/probe_hints.hpp"
#include "relay/handler/runner.hpp"
#include "inbox/inbox_options.hpp"
#include "pg/typed_query.hpp"
#include "transport/incoming.hpp"

namespace outbox::inbox {

// A message as it is stored in a dead letter.
struct RawMessage {
    std::string body;       // a bytea literal
    std::string properties; // JSON
};

using KeyHash = std::optional<std::int64_t>; // of an ordering key; empty: the event is unordered

// One event, or one message that could not be decoded. Text is in the database's encoding.
struct InboxItem {
    enum class Kind { event, filtered, invalid };
    Kind kind = Kind::event;
    std::string id; // for deduplication
    KeyHash key_hash;
    std::string envelope;
    int depth = 0;
    Origin origin{};
    std::optional<relay::HandlerFailure> failure; // of the first attempt; or why it is invalid
    RawMessage raw;                               // if it is invalid
    std::optional<transport::Receipt> receipt;    // on the last item of a message
};

// The message of a dead letter, for another attempt.
transport::Incoming restored(const RawMessage &stored);

struct Decoded {
    std::vector<InboxItem> items; // at least one
    std::size_t size = 0;         // of the decompressed body, or of the envelopes if they are larger
};

Decoded decode(const transport::Incoming &message, const InboxOptions &options);

} // namespace outbox::inbox
