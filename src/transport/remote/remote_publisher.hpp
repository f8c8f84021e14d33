// A Publisher whose module runs in a sender. It passes on only outcomes that fit what it has published.
#pragma once

#include "transport/remote/sender_link.hpp"

#include <memory_resource>
#include <unordered_map>

namespace outbox::transport::remote {

class RemotePublisher final : public Publisher {
  public:
    // Blocks until the module has connected, or a stop is requested. The target's `warn` and `read_credentials` are
    // called in this process. Throws Error, OptionError.
    RemotePublisher(const SenderConfig &config, ModuleTarget target, const std::function<bool()> &stop_requested);

    bool ready() override { return !is_congested_ && link_.channel().unwritten() < Channel::burst_size; }
    void publish(const Message &message, Token token) override;
    bool has_runs() const override { return link_.has_runs(); }
    void publish_run(Run run, Token token) override;
    void withdraw_unsent() override;
    void flush() override;
    void advance(const Sink &sink) override;

    int socket() const override { return link_.channel().socket(); }
    bool wants_write() const override { return link_.channel().unwritten() > 0; }
    const Status &status() const override { return status_; }

  private:
    struct Unanswered {
        std::size_t messages;
        bool is_run;
    };

    void await_outcome(Token token, Unanswered unanswered);
    void take(Frame &frame, const Sink &sink);
    void take_outcome(Decoder &values, const Sink &sink);
    void take_status(Decoder &values);
    void send_credentials();

    ModuleTarget target_;
    SenderLink link_;
    std::pmr::unsynchronized_pool_resource memory_;
    std::pmr::unordered_map<Token, Unanswered> unanswered_{&memory_};
    Status status_;
    bool is_congested_ = false;
    bool is_stopping_ = false;
    bool has_new_credentials_ = false; // read within this advance()
};

} // namespace outbox::transport::remote
