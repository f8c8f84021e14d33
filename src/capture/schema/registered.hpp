// The schemas of outbox.register_schema(). Server regime.
#pragma once

#include "log/write/append.hpp"

namespace outbox::capture {

// If the event type has a schema: raises check_violation unless the payload matches, and defaults schema_version.
void apply_registered_schema(log::NewEvent *event);

} // namespace outbox::capture
