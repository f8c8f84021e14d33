// Makes the message of an event (docs/reference/message-format.md). Plain C++.
#pragma once

#include "log/event.hpp"
#include "relay/message/log_identity.hpp"
#include "relay/message/options.hpp"
#include "transport/message.hpp"

#include <vector>

namespace outbox::relay {

// Overwrites the message. That allocates nothing, if its previous event was similar and this one has no headers.
// With a transform, the body is the transform's argument until set_transformed_body() replaces it.
void remake_message(transport::Message &message, const log::EventView &logged, const RelayOptions &options,
                    const LogIdentity &log);
void set_transformed_body(transport::Message &message, std::string result, const RelayOptions &options);

// One message of the bodies of several, which were made for that (body "batch"), in their order. At least one.
transport::Message make_batch(const std::vector<const transport::Message *> &parts, const LogIdentity &log);

} // namespace outbox::relay
