// Creates and alters webhooks. C++ regime, inside a transaction; throws pg::Error and OptionError.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace outbox::relay {

// These two are called with the user's rights, which decide about the role of a transform. They return JSON.
std::string create_webhook(const std::string &name, const std::string &url, const std::string &options);
std::string alter_webhook(const std::string &name, const std::string &changes);

void check_webhook(const std::string &name, const std::string &url, const std::string &options,
                   const std::optional<std::string> &auth = {});
// Creates the relay for webhooks, or resumes it after a restore. Returns an unused webhook_id.
std::int64_t start_webhooks();

} // namespace outbox::relay
