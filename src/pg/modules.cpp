#include "pg/modules.hpp"

#include "pg/guard.hpp"
#include "base/module_loader.hpp"

#include <unistd.h>

namespace outbox::pg {

std::string installed_file(const std::string &name)
{
    Dl_info self{};
    const std::string own =
        dladdr(reinterpret_cast<void *>(&installed_file), &self) != 0 ? self.dli_fname : pkglib_path + std::string("/");
    return own.substr(0, own.rfind('/') + 1) + name;
}

std::string require_module(const std::string &name)
{
    std::string path = installed_file("outbox_relay_" + name + ".so");
    if (access(path.c_str(), R_OK) != 0)
        throw Error("module \"" + name + "\" of outbox_relay is not installed", ERRCODE_UNDEFINED_FILE,
                    "Run \"make install\", which names the library that the module needs.");
    return path;
}

void *load_module(const std::string &name)
{
    void *entry = find_module_entry(require_module(name).c_str());
    if (entry == nullptr)
        throw Error("could not load module \"" + name + "\": " + dlerror(), ERRCODE_UNDEFINED_FILE, module_load_hint);
    return entry;
}

} // namespace outbox::pg
