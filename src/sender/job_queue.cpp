#include "sender/job_queue.hpp"

#include <algorithm>

namespace outbox::sender {

using transport::Message;
using transport::Outcome;
using transport::RunAnswer;
using transport::Token;

namespace {

// Spare buffers stay for the life of the process, so large ones are not kept.
constexpr std::size_t largest_spare_body = 4096;
constexpr std::array<std::size_t, 2> most_spare_jobs{4096, 4};

} // namespace

std::vector<Message> JobQueue::spare_messages(bool for_run)
{
    auto &spare = spare_.at(for_run ? 1 : 0);
    if (spare.empty())
        return {};
    std::vector<Message> messages = std::move(spare.back());
    spare.pop_back();
    return messages;
}

void JobQueue::finish(Token token)
{
    auto finished = jobs_.extract(token);
    Job &job = finished.mapped();
    const auto is_small = [](const Message &message) { return message.body.capacity() <= largest_spare_body; };
    if (const std::size_t kind = job.is_run ? 1 : 0;
        spare_.at(kind).size() < most_spare_jobs.at(kind) && std::ranges::all_of(job.messages, is_small))
        spare_.at(kind).push_back(std::move(job.messages));
}

void JobQueue::add(Token token, std::vector<Message> messages, bool is_run)
{
    jobs_[token] = {std::move(messages), is_run};
    waiting_.push_back(token);
}

void JobQueue::feed(transport::ModulePublisher &module)
{
    for (; is_stopping_ && waiting() > 0; waiting_.pop_front())
        interrupt(waiting_.front());
    while (waiting() > 0 && module.ready() && send(module, waiting_.front(), jobs_.at(waiting_.front())))
        waiting_.pop_front();
}

// False: the module has asked its broker, and the job keeps its place.
bool JobQueue::send(transport::ModulePublisher &module, Token token, Job &job)
{
    const std::span<const Message> rest = std::span(job.messages).subspan(job.answered);
    const RunAnswer answer = rest.size() > 1 ? module.prepare_run(rest.front()) : RunAnswer::no;
    job.first_is_alone = job.is_run && answer == RunAnswer::no;
    if (answer == RunAnswer::no) {
        module.publish(rest.front(), token);
    } else if (answer == RunAnswer::yes) {
        run_.clear();
        for (const Message &message : rest)
            run_.push_back(&message);
        module.publish_run(run_, token);
    }
    return answer != RunAnswer::asking;
}

// The lane sends the messages of an interrupted run one at a time, and so learns why one of them is not confirmed.
void JobQueue::take(const Outcome &outcome)
{
    Job &job = jobs_.at(outcome.token);
    if (job.first_is_alone && outcome.kind != Outcome::Kind::confirmed)
        return interrupt(outcome.token);
    report_(outcome);
    job.answered += outcome.messages;
    if (job.unanswered() == 0)
        finish(outcome.token);
    else if (job.first_is_alone)
        waiting_.push_back(outcome.token);
}

void JobQueue::interrupt(Token token)
{
    report_({.kind = Outcome::Kind::interrupted, .token = token, .messages = jobs_.at(token).unanswered()});
    finish(token);
}

} // namespace outbox::sender
