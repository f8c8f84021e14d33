// Makes the HTTP request of a delivery. Plain C++.
#pragma once

#include "relay/webhook/endpoint.hpp"

namespace outbox::webhook {

// Returns Delivery::headers. A header whose value is empty or too long is left out.
std::string expand_header_templates(const HeaderOptions &options, const log::EventView &event);

transport::HttpRequest make_request(const Config &config, const Delivery &delivery, WallTime now);

// Has no signature, and no value of a configured header.
LoggedRequest log_request(const Config &config, const transport::HttpRequest &request);

} // namespace outbox::webhook
