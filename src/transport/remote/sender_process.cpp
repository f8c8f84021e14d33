#include "transport/remote/sender_process.hpp"

#include "base/descriptor.hpp"
#include "base/private_memory.hpp"
#include "base/spawn.hpp"
#include "transport/remote/protocol.hpp"
#include "transport/remote/sender_error.hpp"

#include <array>
#include <cerrno>
#include <csignal>
#include <map>
#include <system_error>

#include <sys/socket.h>
#include <sys/wait.h>

namespace outbox::transport::remote {

namespace {

std::map<pid_t, std::int64_t> unreaped_senders; // with the memory that was last read

// Returns the wait status. A process that is already exiting keeps its own.
int kill_and_reap(pid_t pid) noexcept
{
    int status = 0;
    if (unreaped_senders.erase(pid) == 0)
        return status;
    ::kill(pid, SIGKILL);
    while (::waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    return status;
}

class SpawnedSender final : public SenderProcess {
  public:
    SpawnedSender(const std::string &program, const std::string &module, const std::vector<std::string> &environment)
    {
        std::array<int, 2> ends{-1, -1};
        int error = ::socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()) == 0 ? 0 : errno;
        socket_ = Descriptor(ends[0]);
        const Descriptor other_end(ends[1]);
        if (error == 0)
            error = spawn(&pid_, program.c_str(), {program.c_str(), module.c_str()},
                          {{other_end.fd(), lane_descriptor}}, environment);
        if (error != 0)
            throw SenderError("could not start \"" + program + "\": " + std::generic_category().message(error),
                              error == ENOENT || error == EACCES
                                  ? "Install this program with the extension, and let the server's user execute it."
                                  : "Check the limits on memory, processes and open files.");
        unreaped_senders.emplace(pid_, 0);
    }

    ~SpawnedSender() override { reap(); }
    SpawnedSender(const SpawnedSender &) = delete;
    SpawnedSender &operator=(const SpawnedSender &) = delete;

    int pid() const override { return pid_; }
    int socket() const override { return socket_.fd(); }
    std::int64_t read_memory() override { return unreaped_senders.at(pid_) = private_memory(std::to_string(pid_)); }

    End end() override
    {
        const int status = reap();
        if (WIFSIGNALED(status))
            return {"was terminated by signal " + std::to_string(WTERMSIG(status)) + ": " + strsignal(WTERMSIG(status)),
                    WTERMSIG(status) == SIGKILL};
        return {"exited with code " + std::to_string(WEXITSTATUS(status))};
    }

  private:
    int reap() noexcept { return std::exchange(is_reaped_, true) ? 0 : kill_and_reap(pid_); }

    Descriptor socket_;
    pid_t pid_ = 0;
    bool is_reaped_ = false; // another sender may then have its PID
};

} // namespace

std::unique_ptr<SenderProcess> spawn_sender(const std::string &program, const std::string &module,
                                            const std::vector<std::string> &environment)
{
    return std::make_unique<SpawnedSender>(program, module, environment);
}

std::int64_t memory_of_senders()
{
    std::int64_t bytes = 0;
    for (const auto &[pid, memory] : unreaped_senders)
        bytes += memory;
    return bytes;
}

void end_senders() noexcept
{
    while (!unreaped_senders.empty())
        kill_and_reap(unreaped_senders.begin()->first);
}

} // namespace outbox::transport::remote
