// Warnings about options that are valid, but rarely mean what their author intended. C++ regime, inside a transaction.
#pragma once

#include <string>

namespace outbox::relay {

// `json`: the options of a relay, inbox, webhook or queue. `exchange_type`: of a queue's relay.
void warn_of_likely_mistakes(const std::string &json, const std::string &exchange_type = {});

} // namespace outbox::relay
