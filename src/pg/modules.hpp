// Loads the optional modules, which keep their libraries out of the processes that do not use them.
#pragma once

#include <string>

namespace outbox::pg {

// Throws pg::Error if the module is not installed. Does not load it.
void require_module(const std::string &name);

// Returns the module's entry function. Throws pg::Error.
void *load_module(const std::string &name);

} // namespace outbox::pg
