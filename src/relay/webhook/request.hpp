// Makes the HTTP request of a delivery, or of a batch of them. Plain C++.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <span>

namespace outbox::webhook {

// Requires that all deliveries have the same route and expanded_templates(), and that all or none are late.
transport::HttpRequest make_request(const Endpoint &endpoint, std::span<const Position> deliveries, WallTime now);

// Empty if they have several.
std::string shared_event_type(std::span<const Position> deliveries);

// Has no signature, and no value of a configured header.
LoggedRequest log_request(const Config &config, const transport::HttpRequest &request);

} // namespace outbox::webhook
