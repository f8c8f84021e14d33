// Loads the optional modules, which keep their libraries out of the processes that do not use them.
#pragma once

#include <string>

namespace outbox::pg {

// The path of a file that is installed next to this library, wherever that is.
std::string installed_file(const std::string &name);

// Returns the module's path, or throws pg::Error if it is not installed. Does not load it.
std::string require_module(const std::string &name);

// Loads a module into this process, and returns its entry function. Throws pg::Error. The modules of destinations are
// loaded only by senders.
void *load_module(const std::string &name);

} // namespace outbox::pg
