// The process of a sender, as its parent sees it.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace outbox::transport::remote {

// Destroying it ends the process.
class SenderProcess {
  public:
    virtual ~SenderProcess() = default;

    virtual int pid() const = 0;
    virtual int socket() const = 0;
    virtual std::int64_t read_memory() = 0; // private, in bytes
    struct End {
        std::string text; // such as "exited with code 1"
        bool by_sigkill = false;
    };
    // Kills the process if it still runs, and waits for it.
    virtual End end() = 0;
};

// The first two are paths. environment: further variables, "NAME=value". Throws SenderError.
std::unique_ptr<SenderProcess> spawn_sender(const std::string &program, const std::string &module,
                                            const std::vector<std::string> &environment);

// The sum of the last readings of all senders that this process has spawned. Each has passed its sender's own limit, so
// the lane's clean restart never hides a sender that has grown too large.
std::int64_t memory_of_senders();
void end_senders() noexcept;

} // namespace outbox::transport::remote
