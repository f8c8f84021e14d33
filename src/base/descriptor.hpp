// An open file descriptor with an owner.
#pragma once

#include <utility>

#include <unistd.h>

namespace outbox::transport {

class Descriptor {
  public:
    explicit Descriptor(int fd = -1) : fd_(fd) {}
    Descriptor(Descriptor &&other) noexcept : fd_(other.release()) {}
    Descriptor &operator=(Descriptor &&other) noexcept
    {
        std::swap(fd_, other.fd_);
        return *this;
    }
    ~Descriptor() { close(); }

    int fd() const { return fd_; } // -1: none
    int release() { return std::exchange(fd_, -1); }
    void close()
    {
        if (fd_ >= 0)
            ::close(release());
    }

  private:
    int fd_;
};

} // namespace outbox::transport
