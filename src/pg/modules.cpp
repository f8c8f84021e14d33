#include "pg/modules.hpp"

#include "pg/guard.hpp"
#include "base/module.hpp"

#include <dlfcn.h>
#include <pthread.h>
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

// libcurl and librdkafka start threads with the default stack, and librdkafka sizes some arrays on it by the batch or
// by the broker's reply. musl's default is only 128 kB, and an overflow would restart the whole server. glibc's follows
// the process's own limit, usually 8 MB. Unused pages cost no memory.
void enlarge_thread_stacks()
{
#ifndef __GLIBC__
    constexpr std::size_t stack_size = std::size_t{8} << 20;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, stack_size);
    pthread_setattr_default_np(&attributes);
    pthread_attr_destroy(&attributes);
#endif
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
    enlarge_thread_stacks();
    void *library = dlopen(path_of(name).c_str(), RTLD_NOW | RTLD_LOCAL);
    void *entry = library != nullptr ? dlsym(library, CppAsString2(OUTBOX_MODULE_ENTRY)) : nullptr;
    if (entry == nullptr)
        throw Error("could not load module \"" + name + "\": " + dlerror(), ERRCODE_UNDEFINED_FILE,
                    "Install the missing library. After an upgrade, restart the server.");
    return entry;
}

} // namespace outbox::pg
