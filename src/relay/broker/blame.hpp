// A broker does not say which message made it close a connection. The next connections find out, by sending the
// unanswered messages one at a time. This outlives the connections, and keeps count. Plain C++.
#pragma once

#include "transport/publisher.hpp"

#include <utility>

namespace outbox::relay {

class Blame {
  public:
    bool in_doubt = false; // one of the messages that the last connection left unanswered may have ended it

    void published(const transport::Message &message, transport::Token token, bool alone)
    {
        alone_ = alone ? std::optional(Sent{message.message_id, token}) : std::nullopt;
    }
    void answered(const transport::Outcome &outcome)
    {
        alone_.reset();
        blamed_ = blamed_ && outcome.kind != transport::Outcome::Kind::confirmed;
    }
    void connected() { alone_.reset(); }

    // The connection has ended in a way that a message can cause. Returns the outcome of the message if it is guilty.
    std::optional<transport::Outcome> broken(const std::string &problem, const char *hint = "")
    {
        if (!alone_)
            return std::nullopt;
        failures_ = std::exchange(suspect_, alone_->message_id) == alone_->message_id ? failures_ + 1 : 1;
        if (failures_ < failures_to_blame)
            return std::nullopt;
        // A broker that fails on every message must not dead-letter the whole backlog.
        using Kind = transport::Outcome::Kind;
        return transport::Outcome{std::exchange(blamed_, true) ? Kind::refused : Kind::unfit, alone_->token, problem,
                                  hint};
    }

  private:
    static constexpr int failures_to_blame = 3; // a single failure may have another cause

    struct Sent {
        std::string message_id;
        transport::Token token;
    };
    std::optional<Sent> alone_; // the message in flight, if it has always been the only one
    std::string suspect_;       // the ID of the message that was alone in flight at the last failures
    int failures_ = 0;
    bool blamed_ = false; // a message was dead-lettered, and none was confirmed since
};

} // namespace outbox::relay
