// A shell command at the other end of a pipe. Plain C++.
#pragma once

#include "base/descriptor.hpp"

#include <string>
#include <vector>

#include <sys/types.h>

namespace outbox::relay {

// It runs in a group of processes of its own, which is killed if it fails, or still runs when the object goes. Its
// standard error stays that of this process.
class ChildProcess {
  public:
    enum class Pipe {
        from_it, // its standard output; its input is empty
        // Its standard input; its output is that of this process. If this process dies before close_pipe(), the command
        // is killed: it would take the end of its input for the whole.
        to_it,
    };

    // environment: further variables, "NAME=value". Throws std::runtime_error if it cannot be started.
    ChildProcess(const std::string &command, Pipe pipe, const std::vector<std::string> &environment = {});
    ~ChildProcess();
    ChildProcess(const ChildProcess &) = delete;
    ChildProcess &operator=(const ChildProcess &) = delete;

    // This process's end.
    int pipe() const { return pipe_.fd(); }
    void close_pipe();

    // Whether it has ended. Throws std::runtime_error, which quotes nothing of the command, if it did with a failure.
    bool succeeded();

  private:
    int reap(bool kill);

    transport::Descriptor pipe_;
    transport::Descriptor lifeline_; // of a command that is killed if this closes without a word
    pid_t pid_ = 0;                  // 0: its end has been seen
};

} // namespace outbox::relay
