#pragma once

#include <initializer_list>
#include <string>
#include <vector>

#include <sys/types.h>

namespace outbox {

struct PassedDescriptor {
    int here;
    int there;
};

// Starts a program with an empty input, with default signal handling, and in a process group of its own. The server
// sends cancels, timeouts and stop requests to a worker's whole group, and those are not meant for the program.
// environment: further variables, "NAME=value". Returns 0 or the error's number.
int spawn(pid_t *pid, const char *program, std::vector<const char *> arguments,
          std::initializer_list<PassedDescriptor> descriptors, const std::vector<std::string> &environment = {});

} // namespace outbox
