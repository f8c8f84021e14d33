// The initiator and the trace context that a client names in the comment of its statement. Server regime.
//
// Tags belong to the query string of the protocol message that is being served, because a framework adds one comment to
// whatever it sends. They cover everything that the string causes. Comments in a function's SQL, or in the PREPARE of
// an earlier string, never count.
//
// Deferred triggers run after their statements, and often under a COMMIT without a comment. They get the initiator that
// all writes of the transaction agree on, and the trace of the last one.
#pragma once

#include "capture/event/trace_context.hpp"
#include "log/write/append.hpp"

namespace outbox::capture {

// The setting outbox_relay.initiator_tag. Empty: comments are not read.
inline char *initiator_tag = const_cast<char *>("");

inline bool reads_tags()
{
    return unlikely(initiator_tag[0] != '\0');
}

// Zero-terminated, and empty if there is none.
using TagValue = std::array<char, 256>;

struct TaggedTrace {
    TagValue parent; // of any form
    Tracestate state;
};

// These three need reads_tags(). A tag that cannot be used gives null, and one warning per query string.
text *tagged_initiator();
const TaggedTrace &tagged_trace();
void note_tags_of_write();

// For an event of the application's own. One that names an initiator, or a type other than USER, stays as it is.
void add_tagged_initiator(log::NewEvent *event);

// Defines the setting, so it must run before pg::settings::define() reserves the prefix.
void install_statement_tags();

} // namespace outbox::capture
