// Tells a worker that a foreign server or a user mapping of its database has changed. C++ regime.
#pragma once

#include <cstdint>

namespace outbox::relay {

// Counts up with each change. A process learns of one at the start of its next transaction. Throws pg::Error.
std::uint32_t server_changes();

} // namespace outbox::relay
