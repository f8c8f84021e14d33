// Warnings about options that are valid, but rarely mean what their author intended. C++ regime, inside a transaction.
#pragma once

#include "relay/message/options.hpp"

#include <string>

namespace outbox::relay {

// `json`: the options of a relay, inbox, webhook or queue. `exchange_type`: of a queue's relay.
void warn_of_likely_mistakes(const std::string &json, const std::string &exchange_type = {});

// For the options of a relay or webhook: a notice for each pattern of "event_types" or "requests" that no rule's
// events match.
void notice_unmatched_types(const std::string &json);

// For an exchange that would send the events of one ordering key to different queues.
void warn_of_split_keys(const RelayOptions &options);

} // namespace outbox::relay
