// The Publisher of an optional module, with the policy that all of them share. A message is isolated and dead-lettered
// if the sender keeps failing over it, or if it is large and the broker keeps hanging up over it. Some brokers enforce
// their size limit only in that way.
#pragma once

#include "relay/broker/blame.hpp"
#include "relay/broker/protocols.hpp"
#include "transport/remote/sender_error.hpp"

#include <memory>

namespace outbox::relay {

class ModuleConnection final : public transport::Publisher {
  public:
    ModuleConnection(std::unique_ptr<transport::Publisher> client, const Protocol &protocol,
                     std::size_t max_message_size, Blame &blame)
        : client_(std::move(client)), protocol_(protocol), max_message_size_(max_message_size), blame_(blame)
    {
        blame_.connected();
    }

    std::string unfit_reason(const transport::Message &message) const override
    {
        std::string reason = protocol_.route_problem(message.routing_key);
        if (reason.empty() && message.body.size() > max_message_size_)
            return "its body of " + std::to_string(message.body.size()) +
                   " bytes exceeds outbox_relay.max_message_size";
        return reason;
    }

    bool suspects(const transport::Message &message, bool in_doubt) const override
    {
        return in_doubt && blame_.in_doubt && message.body.size() >= blame_.smallest_suspect;
    }

    void publish(const transport::Message &message, transport::Token token) override
    {
        blame_.published(message, token, in_flight_++ == 0);
        last_size_ = message.body.size();
        client_->publish(message, token);
    }

    void publish_run(transport::Run run, transport::Token token) override
    {
        in_flight_ += run.size();
        blame_.published(*run.front(), token, false);
        client_->publish_run(run, token);
    }

    void advance(const Sink &sink) override
    try {
        client_->advance([&](const transport::Outcome &outcome) {
            in_flight_ -= outcome.messages;
            blame_.left_by_a_sender -= std::min(blame_.left_by_a_sender, outcome.messages);
            blame_.answered(outcome);
            sink(outcome);
        });
    } catch (const transport::remote::SenderError &error) {
        const bool is_killed = error.cause() == transport::remote::SenderError::Cause::killed;
        suspect(is_killed ? large_enough_to_be_killed : 0, std::string("each time it was sent, ") + error.what(),
                is_killed ? "Look for the OOM killer in the kernel's log." : "Update the client library.", sink);
        // Sending one message at a time is slow, so that waits for a second failure over the same messages.
        blame_.in_doubt = blame_.left_by_a_sender > 0;
        blame_.left_by_a_sender = std::max(blame_.left_by_a_sender, in_flight_);
        throw;
    } catch (const transport::Error &error) {
        blame_.in_doubt = error.kind() == transport::Error::Kind::hung_up;
        if (blame_.in_doubt)
            suspect(smallest_size_limit,
                    "the broker repeatedly closed the connection over it, probably because of its size",
                    "Check the broker's limit on the size of a request.", sink);
        throw;
    }

    bool ready() override { return client_->ready(); }
    bool has_runs() const override { return client_->has_runs(); }
    void withdraw_unsent() override { client_->withdraw_unsent(); }
    void flush() override { client_->flush(); }
    int socket() const override { return client_->socket(); }
    bool wants_write() const override { return client_->wants_write(); }
    const transport::Status &status() const override { return client_->status(); }

  private:
    // No broker's limit is below this. Smaller messages are never blamed, however unstable the connection is.
    static constexpr std::size_t smallest_size_limit = 32'768;
    // A message can cause SIGKILL only through the memory that it takes. Smaller ones are never blamed for that.
    static constexpr std::size_t large_enough_to_be_killed = std::size_t{1} << 20;

    // An unanswered message of at least this size may have ended the connection.
    void suspect(std::size_t smallest, const std::string &problem, const char *hint, const Sink &sink)
    {
        blame_.smallest_suspect = smallest;
        if (const auto outcome = last_size_ >= smallest ? blame_.broken(problem, hint) : std::nullopt)
            sink(*outcome);
    }

    std::unique_ptr<transport::Publisher> client_;
    const Protocol &protocol_;
    std::size_t max_message_size_;
    Blame &blame_;
    std::size_t in_flight_ = 0;
    std::size_t last_size_ = 0; // of the body that publish() got last
};

} // namespace outbox::relay
