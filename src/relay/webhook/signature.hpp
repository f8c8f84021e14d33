// The signatures of a request, and its ID where that is a hash. Plain C++.
#pragma once

#include "relay/webhook/header_options.hpp"

namespace outbox::webhook {

std::string base64(std::string_view bytes);

// Standard Webhooks: "v1," and the base64 HMAC-SHA256 of id.timestamp.body. `key` is the decoded secret.
std::string sign(std::string_view key, std::string_view id, std::string_view timestamp, std::string_view body);

// The value of the header: its prefix and the HMAC-SHA256 of the body. `secret` is not decoded.
std::string sign_body(const SignatureHeader &header, std::string_view secret, std::string_view body);

// A hash of both, as a UUID of version 8. It is the webhook-id of a batch, and of a transform's further results.
std::string derived_message_id(std::string_view event_id, std::size_t part);

} // namespace outbox::webhook
