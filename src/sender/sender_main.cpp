// outbox_relay_sender MODULE: runs a module's client library on behalf of the lane that has started it. For an inbox,
// whose AMQP client is built in, the argument is "inbox".
//
// When a process that is attached to shared memory dies, PostgreSQL ends every session. This process is not attached,
// so its crash is only a lost connection. It runs as the server's user, so it is no barrier against an exploit.
// It keeps its lane's oom_score_adj. With a higher one, the kernel would kill it for another program's use of memory,
// and systemd stops the whole server after such a kill.
//
// It talks to its lane over one socket (transport/remote/protocol.hpp). The lane kills it when it is no longer needed.
#include "base/module_loader.hpp"
#include "sender/serve.hpp"
#include "transport/remote/sender_error.hpp"

#include <csignal>
#include <cstdio>
#include <cstdlib>

#include <dirent.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

namespace outbox::sender {

namespace {

using transport::remote::lane_descriptor;

// If the lane cannot reap this process, it passes to process 1. In a container that is the postmaster, which takes any
// end but the exit codes 0 and 1 for a crash. So this process exits by itself, instead of being killed with its parent.
// The signal is SIGCONT, because that also reaches a process that is stopped, or is about to stop.
void exit_with_the_lane()
{
    static const pid_t lane = getppid();
    static_cast<void>(std::signal(SIGCONT, [](int) {
        if (getppid() != lane)
            _exit(EXIT_SUCCESS);
    }));
    prctl(PR_SET_PDEATHSIG, SIGCONT);
}

// A service manager may send its request to stop to all processes of the server. The lane still needs its last
// confirms. The kernel sends SIGHUP to a stopped process whose parent has ended.
void ignore_signals()
{
    for (const int number : {SIGHUP, SIGINT, SIGTERM, SIGPIPE})
        static_cast<void>(std::signal(number, SIG_IGN));
}

// PostgreSQL 15 opens its files without O_CLOEXEC. Holding them would keep the space of dropped tables in use.
void close_inherited_descriptors()
{
    DIR *directory = opendir("/proc/self/fd");
    if (directory == nullptr)
        return;
    while (const dirent *entry = readdir(directory))
        if (const long fd = std::strtol(entry->d_name, nullptr, 10); fd > lane_descriptor && fd != dirfd(directory))
            close(static_cast<int>(fd));
    closedir(directory);
}

void raise_descriptor_limit()
{
    rlimit limit{};
    getrlimit(RLIMIT_NOFILE, &limit);
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
}

// libcurl and librdkafka start threads with the default stack, and librdkafka sizes some arrays on it by the batch or
// by the broker's reply. musl's default is only 128 kB. glibc's follows the process's own limit, usually 8 MB. Unused
// pages cost no memory.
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

void *load(const char *path)
{
    void *entry = find_module_entry(path);
    if (entry == nullptr)
        throw transport::remote::SenderError(std::string("could not load a module: ") + dlerror(), module_load_hint);
    return entry;
}

} // namespace

} // namespace outbox::sender

int main(int count, char **arguments)
{
    using namespace outbox::sender;
    if (count != 2 || fcntl(lane_descriptor, F_SETFD, FD_CLOEXEC) != 0) {
        std::ignore = std::fputs("This program is started by the workers of the extension outbox_relay.\n", stderr);
        return EXIT_FAILURE;
    }
    exit_with_the_lane();
    ignore_signals();
    close_inherited_descriptors();
    raise_descriptor_limit();
    enlarge_thread_stacks();
    serve(lane_descriptor, [&] { return load(arguments[1]); });
    _exit(EXIT_SUCCESS); // abandoned name lookups may still run, so the libraries' exit handlers must not
}
