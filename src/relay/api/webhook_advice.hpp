// Warns of valid webhook options that would leave the receiver's copy of a table wrong. C++ regime, inside a
// transaction.
#pragma once

#include <string>

namespace outbox::relay {

// Both are stored options, as JSON. Says nothing unless an option that matters has changed.
void warn_of_wrong_copy(const std::string &webhook, const std::string &old_options, const std::string &options);

// Throws if the webhook has no tenant, does not ask for all, and subscribes to a rule that has tenants. For events from
// other sources, the worker holds the webhook.
void refuse_missing_tenant(const std::string &webhook, const std::string &options);

} // namespace outbox::relay
