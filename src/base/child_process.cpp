#include "base/child_process.hpp"

#include "base/spawn.hpp"

#include <cerrno>
#include <chrono>
#include <csignal>
#include <stdexcept>
#include <system_error>
#include <thread>
#include <utility>

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

namespace outbox::relay {

namespace {

using transport::Descriptor;
using Clock = std::chrono::steady_clock;
using namespace std::chrono_literals;

// After it was killed. A process of another user cannot be, and one that waits for a disk goes on waiting.
constexpr auto longest_end = 1s;

std::runtime_error failure(const std::string &what, int error)
{
    return std::runtime_error(what + ": " + std::generic_category().message(error));
}

struct Ends {
    Descriptor read;
    Descriptor write;
};

Ends make_pipe()
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0)
        throw failure("could not make a pipe", errno);
    return {.read = Descriptor(ends[0]), .write = Descriptor(ends[1])};
}

// A watcher beside the command holds the command's input open (4), too. It ends with a line from the lifeline (3), and
// kills all of the group if that closes without one. The command has a shell of its own, which knows nothing of it.
constexpr const char *watched = "{ read -r line <&3 || kill -KILL 0; } < /dev/null & exec /bin/sh -c \"$0\" 3<&- 4>&-";

// Takes the ends of the processes that waitpid knows by `whom`, until there are no more, or the deadline.
void reap_until(pid_t whom, int *status, Clock::time_point deadline)
{
    for (;;) {
        const pid_t ended = ::waitpid(whom, status, WNOHANG);
        if (ended < 0 || (ended == 0 && Clock::now() >= deadline))
            return;
        if (ended == 0)
            std::this_thread::sleep_for(1ms);
    }
}

} // namespace

ChildProcess::ChildProcess(const std::string &command, Pipe pipe, const std::vector<std::string> &environment)
{
    // Whom its processes leave behind comes to this one. A server that is the first process of a container would get
    // them, and take one that was killed for a crash of its own.
    ::prctl(PR_SET_CHILD_SUBREAPER, 1);
    Ends data = make_pipe();
    int error = 0;
    if (pipe == Pipe::from_it) {
        error = spawn(&pid_, "/bin/sh", {"sh", "-c", command.c_str()}, {{data.write.fd(), STDOUT_FILENO}}, environment);
        pipe_ = std::move(data.read);
    } else {
        Ends lifeline = make_pipe();
        // In this order none takes the place of one that is yet to be passed on.
        error = spawn(&pid_, "/bin/sh", {"sh", "-c", watched, command.c_str()},
                      {{data.read.fd(), STDIN_FILENO}, {lifeline.read.fd(), 3}, {data.write.fd(), 4}}, environment);
        pipe_ = std::move(data.write);
        lifeline_ = std::move(lifeline.write);
    }
    if (error != 0)
        throw failure("could not run a shell", error);
}

ChildProcess::~ChildProcess()
{
    if (pid_ != 0)
        reap(true);
}

// The command's status. Without `kill` what it has left running stays.
int ChildProcess::reap(bool kill)
{
    // As long as the command is not reaped, its group is surely its own.
    if (kill) {
        ::kill(-pid_, SIGKILL);
        pipe_.close(); // one that cannot be killed may wait for the end of its input
    }
    const auto deadline = kill ? Clock::now() + longest_end : Clock::time_point{};
    int status = 0;
    reap_until(pid_, &status, deadline);
    reap_until(-pid_, nullptr, deadline);
    pid_ = 0;
    return status;
}

void ChildProcess::close_pipe()
{
    if (lifeline_.fd() >= 0 && ::write(lifeline_.fd(), "\n", 1) == 1)
        lifeline_.close(); // its watcher knows that this is no accident
    pipe_.close();
}

bool ChildProcess::succeeded()
{
    if (pid_ == 0)
        return true;
    siginfo_t end{};
    if (::waitid(P_PID, static_cast<id_t>(pid_), &end, WEXITED | WNOHANG | WNOWAIT) != 0 || end.si_pid != pid_)
        return false;
    // With a lifeline still there, it has ended before its input.
    const int status = reap(end.si_code != CLD_EXITED || end.si_status != 0 || lifeline_.fd() >= 0);
    if (WIFSIGNALED(status))
        throw std::runtime_error("the command was ended by signal " + std::to_string(WTERMSIG(status)));
    if (WEXITSTATUS(status) != 0)
        throw std::runtime_error("the command failed with exit code " + std::to_string(WEXITSTATUS(status)));
    return true;
}

} // namespace outbox::relay
