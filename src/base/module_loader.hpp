// Loads an optional module, into a server process or a sender.
#pragma once

#include "base/module.hpp"

#include <dlfcn.h>

#define OUTBOX_QUOTE(name) #name
#define OUTBOX_EXPAND_AND_QUOTE(name) OUTBOX_QUOTE(name)

namespace outbox {

inline constexpr const char *module_load_hint = "Install the missing library. After an upgrade, restart the server.";

// Null: dlerror() says why.
inline void *find_module_entry(const char *path)
{
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    return library != nullptr ? dlsym(library, OUTBOX_EXPAND_AND_QUOTE(OUTBOX_MODULE_ENTRY)) : nullptr;
}

} // namespace outbox
