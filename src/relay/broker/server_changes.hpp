// Tells a worker that a foreign server or a user mapping of its database has changed. C++ regime.
#pragma once

#include <cstdint>

namespace outbox::relay {

// Counts up if they differ from the last call. A process learns of that at the start of its next transaction. After an
// invalidation, this reads the catalogs, in a transaction of its own if there is none. Throws pg::Error.
std::uint32_t server_changes();

} // namespace outbox::relay
