#include "base/child_process.hpp"

#include <gtest/gtest.h>

#include <csignal>
#include <utility>

#include <fcntl.h>
#include <sys/wait.h>

namespace outbox::relay {
namespace {

// What a command that is fed reports, from its first process to the end of its last one.
class Report {
  public:
    Report()
    {
        EXPECT_EQ(::pipe(ends_), 0);
        const int high = ::fcntl(ends_[1], F_DUPFD, 20); // a command finds others at the low numbers
        ::close(std::exchange(ends_[1], high));
    }
    ~Report() { ::close(ends_[0]); }

    // Reads standard input to its end, and takes a while over it.
    std::string command(const char *pause) const
    {
        const std::string there = " > /dev/fd/" + std::to_string(ends_[1]);
        return "cat" + there + "; sleep " + pause + "; echo ' and all'" + there;
    }

    std::string read()
    {
        ::close(ends_[1]);
        std::string text;
        char buffer[100];
        for (ssize_t size = 0; (size = ::read(ends_[0], buffer, sizeof buffer)) > 0;)
            text.append(buffer, static_cast<std::size_t>(size));
        return text;
    }

  private:
    int ends_[2];
};

TEST(ChildProcess, ReadsWhatItIsGivenToTheEnd)
{
    Report report;
    ChildProcess child(report.command("0.1"), ChildProcess::Pipe::to_it);
    EXPECT_EQ(::write(child.pipe(), "part", 4), 4);
    child.close_pipe();
    EXPECT_EQ(report.read(), "part and all\n");
    while (!child.succeeded())
        ::usleep(1000);
}

// A server that is the first process of a container would take one that was killed for a crash.
TEST(ChildProcess, LeavesNobodyBehindWhenItFails)
{
    while (::wait(nullptr) > 0) // for the watcher of another test
        continue;
    for (const char *command : {"exit 3", "sleep 30 & sleep 30 & exit 3", "sleep 30"}) {
        try {
            ChildProcess child(command, ChildProcess::Pipe::to_it);
            for (int look = 0; look < 100 && !child.succeeded(); ++look)
                ::usleep(1000);
        } catch (const std::runtime_error &) {
        }
        EXPECT_EQ(::waitpid(-1, nullptr, WNOHANG), -1) << command;
    }
}

TEST(ChildProcess, DoesNotTakeAPartForTheWholeWhenWhoFeedsItIsKilled)
{
    Report report;
    const pid_t feeder = ::fork();
    if (feeder == 0) {
        const ChildProcess child(report.command("0"), ChildProcess::Pipe::to_it);
        (void)!::write(child.pipe(), "part", 4);
        ::raise(SIGKILL);
    }
    ::waitpid(feeder, nullptr, 0);
    EXPECT_EQ(report.read().find("all"), std::string::npos);
}

} // namespace
} // namespace outbox::relay
