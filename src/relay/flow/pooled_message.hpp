// The message of a claim. Its memory goes to a pool when the claim is settled, and the next event reuses it. A backlog
// would otherwise spend much of its time in malloc and free. Plain C++; only for the main thread.
#pragma once

#include "transport/message.hpp"

#include <memory>

namespace outbox::relay {

class PooledMessage {
  public:
    // An empty message, which takes no memory.
    PooledMessage() = default;
    explicit PooledMessage(transport::Message message) : PooledMessage(reuse()) { edit() = std::move(message); }
    // It has the contents of an earlier message, all of which the caller must overwrite.
    static PooledMessage reuse();

    const transport::Message &operator*() const { return message_ ? *message_ : empty; }
    const transport::Message *operator->() const { return &**this; }
    transport::Message &edit()
    {
        if (!message_)
            message_.reset(new transport::Message);
        return *message_;
    }

  private:
    struct Recycler {
        void operator()(transport::Message *message) const noexcept;
    };

    static const transport::Message empty;
    std::unique_ptr<transport::Message, Recycler> message_;
};

} // namespace outbox::relay
