// The depth of an event is the number of handler calls that led to it. Limiting it cuts endless loops.
#pragma once

namespace outbox::log {

inline constexpr const char *depth_header = "outbox-depth";
inline constexpr int max_depth = 10;

// The depth of the events that this process writes now; 0 outside a handler.
inline int current_depth = 0;

// Why the error that is being raised is due to the handled event itself, so that no retry can help. No SQLSTATE can
// say so, because users' code and the server raise the same ones for faults of a deployment. Each call resets it.
enum class EventFault : unsigned char { none, conversion, loop };
inline EventFault event_fault = EventFault::none;

// Set by whatever has to end with the current handler call. Server regime.
inline void (*at_end_of_call)() = nullptr;

} // namespace outbox::log
