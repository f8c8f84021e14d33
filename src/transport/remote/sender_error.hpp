#pragma once

#include "transport/error.hpp"

namespace outbox::transport::remote {

// The sender has failed, rather than the connection that it had. For the lane, that connection is lost.
class SenderError : public Error {
  public:
    enum class Cause : std::uint8_t {
        no_start, // it has not seen any message, so none is at fault
        killed,   // by another process or the kernel
        fault,
    };

    SenderError(const std::string &message, std::string hint, Cause cause = Cause::no_start)
        : Error(Kind::lost, message), hint_(std::move(hint)), cause_(cause)
    {
    }

    const std::string &hint() const { return hint_; }
    Cause cause() const { return cause_; }

  private:
    std::string hint_;
    Cause cause_;
};

} // namespace outbox::transport::remote
