// The Publisher of an optional module, with the policy that all of them share: a large message over which the broker
// keeps hanging up is isolated and dead-lettered. Some brokers enforce their size limit only in that way.
#pragma once

#include "relay/broker/blame.hpp"
#include "transport/error.hpp"

#include <memory>

namespace outbox::relay {

class ModuleConnection final : public transport::Publisher {
  public:
    ModuleConnection(std::unique_ptr<transport::Publisher> client, Blame &blame)
        : client_(std::move(client)), blame_(blame)
    {
        blame_.connected();
    }

    bool suspects(const transport::Message &message, bool in_doubt) const override
    {
        return (in_doubt && blame_.in_doubt && is_large(message)) || client_->suspects(message, in_doubt);
    }

    void publish(const transport::Message &message, transport::Token token) override
    {
        blame_.published(message, token, in_flight_++ == 0 && is_large(message));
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
            blame_.answered(outcome);
            sink(outcome);
        });
    } catch (const transport::Error &error) {
        blame_.in_doubt = error.kind() == transport::Error::Kind::hung_up;
        constexpr const char *problem =
            "the broker repeatedly closed the connection over it, probably because of its size";
        const auto outcome = blame_.in_doubt
                                 ? blame_.broken(problem, "Check the broker's limit on the size of a request.")
                                 : std::nullopt;
        if (outcome) {
            client_.reset(); // the sink frees the message, which a thread of the client may be sending again
            sink(*outcome);
        }
        throw;
    }

    std::string unfit_reason(const transport::Message &message) const override
    {
        return client_->unfit_reason(message);
    }
    bool ready() override { return client_->ready(); }
    transport::RunAnswer prepare_run(const transport::Message &first) override { return client_->prepare_run(first); }
    void shorten_runs() override { client_->shorten_runs(); }
    void flush() override { client_->flush(); }
    void close(std::chrono::milliseconds limit) noexcept override { client_->close(limit); }
    int socket() const override { return client_->socket(); }
    bool wants_write() const override { return client_->wants_write(); }
    const transport::Status &status() const override { return client_->status(); }

  private:
    // No broker's limit is below this. Smaller messages are never blamed, however unstable the connection is.
    static bool is_large(const transport::Message &message) { return message.body.size() >= 32'768; }

    std::unique_ptr<transport::Publisher> client_;
    Blame &blame_;
    std::size_t in_flight_ = 0;
};

} // namespace outbox::relay
