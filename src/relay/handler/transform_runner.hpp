// Calls transforms in the sandbox of handlers, in one read-only transaction per role. Since no call writes, an error
// leaves the earlier results valid. C++ regime, outside a transaction.
#pragma once

#include "relay/handler/lookup.hpp"
#include "relay/message/transform.hpp"

#include <span>

namespace outbox::relay {

// Makes the first call, and more while little time has passed and the results are small. Each call has its own timeout.
// A failure or a stop request ends the run. Throws pg::Error for what is no transform's fault.
TransformResults run_transforms(std::span<const TransformCall> calls, TransformUse use);

} // namespace outbox::relay
