// What a bulk API reports under status 200, in "errors" or in the members that the options name. Plain C++.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <span>

namespace outbox::webhook {

// Reads the body of a 2xx response. If only the whole request can be judged, this returns nothing, and sets the
// response's error if it has failed. Otherwise it returns one response for each delivery, as if that had been sent
// alone. That needs exactly one item for each, and at least one that has failed.
std::vector<transport::HttpResponse> read_bulk_response(const Options &options, std::span<const Position> deliveries,
                                                        transport::HttpResponse &response);

} // namespace outbox::webhook
