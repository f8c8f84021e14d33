// Warns of valid webhook options that would leave the receiver's copy of a table wrong. C++ regime, inside a
// transaction.
#pragma once

#include <string>

namespace outbox::relay {

// Both are stored options, as JSON. Says nothing unless an option that matters has changed.
void warn_of_wrong_copy(const std::string &webhook, const std::string &old_options, const std::string &options);

// For a new webhook, if the rules have tenants. A customer would otherwise get the events of all others.
void warn_of_missing_tenant(const std::string &webhook, const std::string &options);

} // namespace outbox::relay
