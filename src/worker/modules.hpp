// Loads the optional modules, which keep their libraries out of the postmaster and of client sessions.
#pragma once

#include <string>

namespace outbox::relay {

// Throws pg::Error if the module is not installed. Does not load it.
void require_module(const std::string &name);

// Returns the module's entry function. Throws pg::Error.
void *load_module(const std::string &name);

} // namespace outbox::relay
