// What a request needs of its event besides the body, as the lines of Delivery::context. Plain C++.
//
// The expanded header templates come first. The lines after them begin with a colon, which no header's name does: the
// trace context, and the fields for the option "requests". A path is made from those when it is sent, so that
// correcting the option also corrects the backlog.
#pragma once

#include "relay/webhook/endpoint.hpp"

namespace outbox::webhook {

// A header whose value is empty or too long is left out.
std::string context_of(const Options &options, const log::EventView &event);

// The lines of the option "header_templates".
std::string_view expanded_templates(const Delivery &delivery);
// Appends the delivery's expanded templates and its trace context, as far as the options still ask for them.
void add_event_headers(std::vector<std::string> &headers, const Options &options, const Delivery &delivery,
                       const std::string &message_id);

// It is kept in the delivery.
const Route &route_of(const Options &options, Delivery &delivery);

// Does not split a character.
std::string_view utf8_prefix(std::string_view text, std::size_t size);

} // namespace outbox::webhook
