// Marks the events that a handler writes with their depth (log/causation.hpp). Server regime.
#pragma once

#include "log/causation.hpp"
#include "capture/event/own_header.hpp"

namespace outbox::capture {

// `headers` may be null. Raises statement_too_complex beyond the limit.
inline Jsonb *with_depth_header(Jsonb *headers)
{
    if (likely(log::current_depth == 0))
        return headers;
    if (log::current_depth > log::max_depth) {
        log::event_fault = log::EventFault::loop;
        ereport(ERROR, errcode(ERRCODE_STATEMENT_TOO_COMPLEX),
                errmsg("events caused by handlers are nested more than %d levels deep", log::max_depth),
                errhint("Exclude the handler's own events with \"event_types\" or \"initiator_types\"."));
    }
    return with_own_header(headers, log::depth_header, psprintf("%d", log::current_depth));
}

} // namespace outbox::capture
