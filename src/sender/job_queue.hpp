// The messages and runs that a sender has for its module, from their arrival until their last outcome.
//
// The lane hands over a run without asking, which would cost a round trip. If the module cannot send a run just then,
// the run's first message goes alone, and the rest is offered again after its confirm. That keeps the promise of a run:
// no message is delivered unless all before it are.
#pragma once

#include "transport/module_target.hpp"

#include <array>
#include <deque>
#include <memory_resource>
#include <unordered_map>

namespace outbox::sender {

class JobQueue {
  public:
    using Sink = transport::Publisher::Sink;

    // `report` gets the outcomes for the lane.
    explicit JobQueue(Sink report) : report_(std::move(report)) {}

    // The messages of a finished job, or none. Reading new ones into their buffers spares a dozen allocations each.
    std::vector<transport::Message> spare_messages(bool for_run);
    void add(transport::Token token, std::vector<transport::Message> messages, bool is_run);
    // Publishes the oldest jobs, for as long as the module is ready.
    void feed(transport::ModulePublisher &module);
    void take(const transport::Outcome &outcome);
    // From now on, what waits is interrupted instead of sent.
    void stop() { is_stopping_ = true; }

    std::size_t waiting() const { return waiting_.size(); }

  private:
    struct Job {
        std::vector<transport::Message> messages;
        bool is_run = false;
        std::size_t answered = 0;
        bool first_is_alone = false; // of a run: only its first unanswered message is in flight

        std::size_t unanswered() const { return messages.size() - answered; }
    };

    bool send(transport::ModulePublisher &module, transport::Token token, Job &job);
    void finish(transport::Token token);
    void interrupt(transport::Token token);

    Sink report_;
    std::pmr::unsynchronized_pool_resource memory_;
    std::pmr::unordered_map<transport::Token, Job> jobs_{&memory_};
    std::array<std::vector<std::vector<transport::Message>>, 2> spare_; // of single messages, and of runs
    std::deque<transport::Token> waiting_;
    bool is_stopping_ = false;
    std::vector<const transport::Message *> run_; // only spares allocations
};

} // namespace outbox::sender
