// A broker does not say which message made it close a connection. The next connections find out, by sending the
// unanswered messages one at a time. This keeps count across connections, and across the turns of a
// worker, which may yield after every failure.
#pragma once

#include "transport/publisher.hpp"
#include "worker/notes.hpp"

#include <utility>

namespace outbox::relay {

class Blame {
  public:
    bool in_doubt = false;            // one of the messages that the last connection left unanswered may have ended it
    std::size_t smallest_suspect = 0; // with a module: only one whose body has this size
    std::size_t left_by_a_sender = 0; // how many messages a failed sender left unanswered, less those answered since

    void published(const transport::Message &message, transport::Token token, bool alone)
    {
        alone_ = alone ? std::optional(Sent{message.message_id, token}) : std::nullopt;
    }
    void answered(const transport::Outcome &outcome)
    {
        alone_.reset();
        if (outcome.kind == transport::Outcome::Kind::confirmed && std::exchange(blamed_, false))
            worker::notes::remove(blamed_note);
    }
    void connected() { alone_.reset(); }

    // The connection has ended in a way that a message can cause. Returns the outcome of the message if it is guilty.
    std::optional<transport::Outcome> broken(const std::string &problem, const char *hint = "")
    {
        if (!alone_)
            return std::nullopt;
        const bool is_new_suspect =
            worker::notes::add(suspect_note, worker::notes::forever, std::hash<std::string>()(alone_->message_id));
        const std::uint64_t failures = is_new_suspect ? 1 : worker::notes::find(failures_note).value_or(0) + 1;
        worker::notes::add(failures_note, worker::notes::forever, failures);
        if (failures < failures_to_blame)
            return std::nullopt;
        // A broker that fails on every message must not dead-letter the whole backlog.
        worker::notes::add(blamed_note);
        using Kind = transport::Outcome::Kind;
        return transport::Outcome{std::exchange(blamed_, true) ? Kind::refused : Kind::unfit, alone_->token, problem,
                                  hint};
    }

  private:
    static constexpr std::uint64_t failures_to_blame = 3; // a single failure may have another cause
    static constexpr const char *suspect_note = "message that was alone in flight at the last failures";
    static constexpr const char *failures_note = "failures of that message";
    static constexpr const char *blamed_note = "blamed a message";

    struct Sent {
        std::string message_id;
        transport::Token token;
    };
    std::optional<Sent> alone_; // the message in flight, if it has always been the only one
    bool blamed_ =
        worker::notes::find(blamed_note).has_value(); // a message was dead-lettered, and none was confirmed since
};

} // namespace outbox::relay
