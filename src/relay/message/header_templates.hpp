// The option "header_templates", as far as relays and webhooks agree on it. Each reserves further names. Errors quote
// no value, which may be secret. Plain C++.
#pragma once

#include "base/option_grammar.hpp"
#include "relay/message/event_template.hpp"

namespace outbox::relay {

using HeaderTemplates = std::vector<std::pair<std::string, EventTemplate>>;

inline constexpr std::size_t max_template_value = 2048; // bytes; a longer header is left out

// All throw OptionError. The placeholder of the templates is {delivery_id}.
HeaderTemplates parse_header_templates(const Option &option);
void check_headers(const Option &option); // an object that maps names to values
void check_header_name(const std::string &header, const std::string &option);
void check_header_bytes(std::size_t bytes, const std::string &option);

bool has_ascii_control(std::string_view text);

} // namespace outbox::relay
