// A sender without a process, whose frames the test writes.
#pragma once

#include "base/descriptor.hpp"
#include "transport/remote/sender_link.hpp"

#include <array>

#include <sys/socket.h>

namespace outbox::transport::remote {

// Both ends of the socket. The test keeps it after the lane has let go of its sender.
struct FakeSender {
    static std::array<Descriptor, 2> socket_pair()
    {
        std::array<int, 2> ends{};
        if (socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()) != 0)
            throw std::runtime_error("could not create a socket pair");
        return {Descriptor(ends[0]), Descriptor(ends[1])};
    }

    template <typename... Values>
    void say(FrameType type, const Values &...values)
    {
        channel.put(type, values...);
        channel.write();
    }

    void open(bool has_runs = true)
    {
        say(FrameType::hello, protocol_version);
        say(FrameType::opened, has_runs);
    }

    void crash() const { shutdown(ends[1].fd(), SHUT_RDWR); }

    std::array<Descriptor, 2> ends = socket_pair();
    Channel channel{ends[1].fd(), std::size_t{1} << 30};
    std::int64_t memory = 0;
    bool is_killed = false;
    bool has_ended = false;
};

class FakeProcess final : public SenderProcess {
  public:
    explicit FakeProcess(std::shared_ptr<FakeSender> sender) : sender_(std::move(sender)) {}
    ~FakeProcess() override
    {
        sender_->has_ended = true;
        sender_->ends[0].close();
    }
    FakeProcess(const FakeProcess &) = delete;
    FakeProcess &operator=(const FakeProcess &) = delete;

    int pid() const override { return 0; }
    int socket() const override { return sender_->ends[0].fd(); }
    std::int64_t read_memory() override { return sender_->memory; }
    End end() override
    {
        sender_->has_ended = true;
        return {"has crashed", sender_->is_killed};
    }

  private:
    std::shared_ptr<FakeSender> sender_;
};

} // namespace outbox::transport::remote
