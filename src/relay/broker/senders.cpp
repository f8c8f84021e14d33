#include "relay/broker/senders.hpp"

#include "pg/guard.hpp"
#include "pg/modules.hpp"
#include "pg/settings.hpp"

extern "C" {
#include "storage/ipc.h"
}

namespace outbox::relay {

namespace {

// A FATAL error skips destructors. This callback is registered after the one that releases the lane's lock, so it runs
// before that. Otherwise the next worker of the lane could be overtaken by the old sender.
void end_senders_at_exit()
{
    static bool is_registered = false;
    if (!std::exchange(is_registered, true))
        pg::call([] { before_shmem_exit([](int, Datum) { transport::remote::end_senders(); }, 0); });
}

// A lane restarts cleanly when it and its senders together exceed worker_memory_limit. Killing a sender causes
// duplicates, so that limit is never below what a healthy one may need.
std::int64_t sender_memory_limit()
{
    namespace settings = pg::settings;
    constexpr std::size_t for_libraries = std::size_t{128} << 20;
    constexpr std::size_t copies_in_flight = 4;
    if (settings::worker_memory_limit == 0)
        return 0;
    return static_cast<std::int64_t>(
        std::max(settings::kilobytes(settings::worker_memory_limit),
                 for_libraries + copies_in_flight * settings::kilobytes(settings::max_in_flight_size)));
}

std::string path_of_module(const std::string &module)
try {
    return pg::require_module(module);
} catch (const pg::Error &missing) {
    throw transport::remote::SenderError(missing.what(), missing.hint());
}

// librdkafka allocates a small block for each header, and frees thousands at once with a batch. glibc's per-thread
// cache holds only seven of each size, and the others take its slow path. Only the environment can enlarge that cache.
//
// The cache also fills with blocks that one thread allocates and another frees, so tcache_max keeps librdkafka's larger
// ones out. With all sizes full, it would hold 34 MB. musl ignores the variable, and an administrator's own value wins.
std::vector<std::string> environment_for(const std::string &module)
{
    if (module != "kafka" || std::getenv("GLIBC_TUNABLES") != nullptr)
        return {};
    return {"GLIBC_TUNABLES=glibc.malloc.tcache_count=16384:glibc.malloc.tcache_max=248"};
}

transport::remote::SenderConfig config_with(const std::string &argument, const std::vector<std::string> &environment)
{
    end_senders_at_exit();
    return {.start = std::bind_front(transport::remote::spawn_sender, pg::installed_file("outbox_relay_sender"),
                                     argument, environment),
            .memory_limit = sender_memory_limit()};
}

} // namespace

transport::remote::SenderConfig sender_config(const std::string &module)
{
    return config_with(path_of_module(module), environment_for(module));
}

transport::remote::SenderConfig inbox_sender_config()
{
    return config_with("inbox", {});
}

} // namespace outbox::relay
