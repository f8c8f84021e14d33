// Signatures of the Standard Webhooks specification. Plain C++.
#pragma once

#include <string>
#include <string_view>

namespace outbox::webhook {

// "v1," and the base64 HMAC-SHA256 of id.timestamp.body. `key` is the decoded secret.
std::string sign(std::string_view key, std::string_view id, std::string_view timestamp, std::string_view body);

} // namespace outbox::webhook
