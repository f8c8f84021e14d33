// What the option "header_templates" of a relay may set, and how it changes a message. Plain C++.
#pragma once

#include "relay/message/options.hpp"
#include "transport/message.hpp"

namespace outbox::relay {

// Both throw OptionError. The second needs all other options.
void set_header_templates(RelayOptions &options, const Option &option);
void check_headers_suit_body(const RelayOptions &options);

// The message must be complete otherwise.
void apply_header_templates(transport::Message &message, const log::EventView &event, const HeaderTemplates &templates);

} // namespace outbox::relay
