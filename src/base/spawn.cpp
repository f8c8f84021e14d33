#include "base/spawn.hpp"

#include <csignal>

#include <fcntl.h>
#include <spawn.h>
#include <unistd.h>

namespace outbox {

int spawn(pid_t *pid, const char *program, std::vector<const char *> arguments,
          std::initializer_list<PassedDescriptor> descriptors, const std::vector<std::string> &environment)
{
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    posix_spawn_file_actions_init(&files);
    posix_spawnattr_init(&attributes);
    posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    for (const PassedDescriptor passed : descriptors)
        posix_spawn_file_actions_adddup2(&files, passed.here, passed.there);
    // A server process ignores SIGPIPE and may block others: a program expects neither.
    sigset_t all;
    sigset_t none;
    sigfillset(&all);
    sigemptyset(&none);
    posix_spawnattr_setsigdefault(&attributes, &all);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setpgroup(&attributes, 0);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSIGMASK);

    std::vector<char *> variables;
    for (char **inherited = environ; *inherited != nullptr; ++inherited)
        variables.push_back(*inherited);
    for (const std::string &variable : environment)
        variables.push_back(const_cast<char *>(variable.c_str()));
    variables.push_back(nullptr);
    arguments.push_back(nullptr);
    const int error =
        posix_spawn(pid, program, &files, &attributes, const_cast<char *const *>(arguments.data()), variables.data());
    posix_spawn_file_actions_destroy(&files);
    posix_spawnattr_destroy(&attributes);
    return error;
}

} // namespace outbox
