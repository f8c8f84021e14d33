#include "pg/modules.hpp"

#include "pg/guard.hpp"
#include "base/module.hpp"

#include <dlfcn.h>
#include <unistd.h>

namespace outbox::pg {

namespace {

// Modules are installed next to this library.
std::string path_of(const std::string &name)
{
    Dl_info self{};
    const std::string own =
        dladdr(reinterpret_cast<void *>(&path_of), &self) != 0 ? self.dli_fname : pkglib_path + std::string("/");
    return own.substr(0, own.rfind('/')) + "/outbox_relay_" + name + ".so";
}

} // namespace

void require_module(const std::string &name)
{
    if (access(path_of(name).c_str(), R_OK) != 0)
        throw Error("module \"" + name + "\" of outbox_relay is not installed", ERRCODE_UNDEFINED_FILE,
                    "Run \"make install\", which names the library that the module needs.");
}

void *load_module(const std::string &name)
{
    require_module(name);
    void *library = dlopen(path_of(name).c_str(), RTLD_NOW | RTLD_LOCAL);
    void *entry = library != nullptr ? dlsym(library, CppAsString2(OUTBOX_MODULE_ENTRY)) : nullptr;
    if (entry == nullptr)
        throw Error("could not load module \"" + name + "\": " + dlerror(), ERRCODE_UNDEFINED_FILE,
                    "Install the missing library. After an upgrade, restart the server.");
    return entry;
}

} // namespace outbox::pg
