// A replayed event is a copy in the log. Its headers identify the original, which is what receivers see. Plain C++.
#pragma once

#include "relay/message/audience.hpp"

namespace outbox::relay {

// The job that made the copy.
inline std::optional<std::int64_t> replay_of(const log::EventView &event)
{
    return integer_header(event, "outbox-replay");
}

inline log::EventView as_original(log::EventView event)
{
    if (const auto id = integer_header(event, "outbox-original-id"))
        event.id = {*id};
    if (const auto xid = integer_header(event, "outbox-original-xid")) // also of a pulled event
        event.xid = static_cast<std::uint64_t>(*xid);
    return event;
}

inline void set_message_id(std::string &message_id, const log::EventView &event)
{
    const std::optional<std::string> own = find_header<std::string>(event, "outbox-message-id");
    message_id = own ? std::string_view(*own) : event.event_id;
}

} // namespace outbox::relay
