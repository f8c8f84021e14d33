// Amazon SQS: messages wait in one list, and leave it in concurrent SendMessageBatch calls.
//
// The entries of a batch can fail separately, and concurrent calls can overtake each other. So a group of a FIFO queue
// has only one message in flight, and a message that must be sent again returns to the front of the list.
#include "base/backoff.hpp"
#include "base/module.hpp"
#include "transport/sqs/client.hpp"
#include "transport/sqs/entry.hpp"

#include <list>
#include <set>

namespace outbox::transport::sqs {
namespace {

using namespace std::chrono_literals;
using Cause = Failure::Cause;

constexpr std::size_t max_entries = 10;   // of a batch
constexpr std::size_t max_waiting = 1000; // bounds the search for the next batch
constexpr int max_tries = 3;              // after a fault within SQS
constexpr auto stall_shown_after = 10s;

struct Pending {
    Token token;
    std::string queue;
    Entry entry;
    int faults = 0;
    bool alone = false; // its batch was rejected because of one message
};

// A GetQueueUrl call has no messages.
struct Call {
    std::string queue;
    std::list<Pending> messages;
};

struct Queue {
    std::string url; // empty: not looked up yet
    bool looking_up = false;
    int lookup_faults = 0;
    std::set<std::string> groups_in_flight;
    Clock::time_point paused_until;
    std::optional<Clock::time_point> failing_since; // while its calls are retried
    relay::Backoff backoff{50ms, 5s, static_cast<unsigned>(getpid())};
};

class SqsPublisher final : public ModulePublisher {
  public:
    explicit SqsPublisher(ModuleTarget target) : target_(std::move(target)), client_(target_) { check_login(); }

    bool ready() override { return waiting_.size() < max_waiting && failure_.empty(); }

    void publish(const Message &message, Token token) override
    try {
        if (waiting_.empty() && calls_.empty())
            moved_at_ = Clock::now();
        waiting_.push_back({token, message.routing_key, make_entry(message, std::to_string(token))});
    } catch (const Unfit &error) {
        outcomes_.push_back({Outcome::Kind::unfit, token, error.what(), "A transform can change the body."});
    }

    void flush() override
    {
        const Clock::time_point resume_at = start_calls();
        client_.wake_at(outcomes_.empty() ? resume_at : Clock::time_point{});
    }

    void advance(const Sink &sink) override
    {
        for (const Reply &reply : client_.advance())
            finish(std::move(calls_.extract(reply.call).mapped()), reply);
        if (!outcomes_.empty()) {
            moved_at_ = Clock::now();
            last_error_.clear();
        }
        std::ranges::for_each(std::exchange(outcomes_, {}), std::cref(sink));
        // Abandoning the other calls would cause duplicates, and blocking would use up their time.
        if (calls_.empty() && !failure_.empty())
            throw Error(Error::Kind::lost, failure_);
        if (calls_.empty() && client_.key_store().refresh_due())
            client_.key_store().refresh();
        update_status();
        flush();
    }

    int socket() const override { return client_.socket(); }
    bool wants_write() const override { return false; }
    const Status &status() const override { return status_; }

  private:
    // HTTP has no login, so a wrong key or endpoint would go unnoticed until the first event. Any answer about a queue
    // shows that the signature was accepted, even a denial.
    void check_login()
    {
        client_.call(0, "GetQueueUrl", R"({"QueueName":"outbox_relay_connection_check"})", target_.connect_timeout);
        std::vector<Reply> replies;
        while ((replies = client_.advance()).empty())
            client_.wait();
        const std::optional<Failure> &failure = replies.front().failure;
        if (failure && (failure->cause == Cause::unknown || failure->cause == Cause::temporary))
            throw Error(Error::Kind::unreachable, "could not connect to SQS: " + failure->text);
    }

    Queue &queue_named(const std::string &name)
    {
        const auto [found, added] = queues_.try_emplace(name);
        if (const std::string account = target_.option("account"); added && !account.empty())
            found->second.url = target_.option("endpoint") + "/" + account + "/" + name;
        return found->second;
    }

    // Serves the oldest messages first. Returns when a paused queue may be called again.
    Clock::time_point start_calls()
    {
        const auto now = Clock::now();
        auto resume_at = Clock::time_point::max();
        if (!failure_.empty() || client_.key_store().refresh_due())
            return calls_.empty() ? now : resume_at; // advance() has work to do
        for (auto next = waiting_.begin(); next != waiting_.end() && calls_.size() < max_requests;) {
            Queue &queue = queue_named(next->queue);
            if (queue.paused_until > now) {
                resume_at = std::min(resume_at, queue.paused_until);
            } else if (queue.url.empty()) {
                if (!std::exchange(queue.looking_up, true))
                    start({next->queue, {}}, "GetQueueUrl", nlohmann::json{{"QueueName", next->queue}}.dump());
            } else if (!queue.groups_in_flight.contains(next->entry.group)) {
                next = send_batch(queue, next);
                continue;
            }
            ++next;
        }
        return resume_at;
    }

    // Sends a message with later ones of its queue. Returns the next message that still waits.
    std::list<Pending>::iterator send_batch(Queue &queue, std::list<Pending>::iterator first)
    {
        Call call{first->queue, {}};
        std::string entries;
        std::size_t size = 0;
        const auto take = [&](std::list<Pending>::iterator message) {
            entries.append(entries.empty() ? "" : ",").append(message->entry.json);
            size += message->entry.size;
            if (!message->entry.group.empty())
                queue.groups_in_flight.insert(message->entry.group);
            call.messages.splice(call.messages.end(), waiting_, message);
        };
        const auto before = first == waiting_.begin() ? waiting_.end() : std::prev(first);
        auto next = std::next(first);
        take(first);
        while (next != waiting_.end() && call.messages.size() < max_entries && !first->alone) {
            const auto candidate = next++;
            if (candidate->queue != call.queue || queue.groups_in_flight.contains(candidate->entry.group))
                continue;
            if (candidate->alone || size + candidate->entry.size > max_size)
                break; // skipping it could let a later message of its group overtake it
            take(candidate);
        }
        start(std::move(call), "SendMessageBatch",
              R"({"QueueUrl":)" + nlohmann::json(queue.url).dump() + R"(,"Entries":[)" + entries + "]}");
        return before == waiting_.end() ? waiting_.begin() : std::next(before);
    }

    void start(Call call, const std::string &action, std::string parameters)
    {
        client_.call(++last_call_, action, std::move(parameters), target_.confirm_timeout);
        calls_.emplace(last_call_, std::move(call));
    }

    void finish(Call call, const Reply &reply)
    {
        Queue &queue = queue_named(call.queue);
        if (call.messages.empty())
            return finish_lookup(call.queue, queue, reply);
        const bool batched = call.messages.size() > 1;
        for (const Pending &message : call.messages)
            queue.groups_in_flight.erase(message.entry.group);
        for (auto message = call.messages.begin(); message != call.messages.end();) {
            const bool settled = reply.failure ? request_failed(*message, *reply.failure, batched)
                                               : entry_answered(*message, reply.result);
            message = settled ? call.messages.erase(message) : std::next(message);
        }
        if (call.messages.empty()) {
            queue.backoff.reset();
            queue.failing_since.reset();
        }
        waiting_.splice(waiting_.begin(), call.messages);
        if (reply.failure && reply.failure->concerns_queue())
            reject_queue(call.queue, *reply.failure);
    }

    void finish_lookup(const std::string &name, Queue &queue, const Reply &reply)
    {
        queue.looking_up = false;
        queue.url = reply.failure ? "" : text_of(reply.result, "QueueUrl");
        if (!queue.url.empty())
            return;
        const Failure failure = reply.failure.value_or(Failure{Cause::unknown, "the response has no queue URL"});
        if (failure.concerns_queue())
            reject_queue(name, failure);
        else if (!retries(name, failure, queue.lookup_faults))
            failure_ = describe(name, failure);
    }

    // These two return whether the message has its outcome. Otherwise it waits again.
    bool request_failed(Pending &message, const Failure &failure, bool batched)
    {
        if (failure.concerns_message() && !batched)
            return reject(message, failure);
        if (failure.concerns_message())
            message.alone = true;
        else if (!failure.concerns_queue() && !retries(message.queue, failure, message.faults))
            failure_ = describe(message.queue, failure);
        return false;
    }

    bool entry_answered(Pending &message, const nlohmann::json &result)
    {
        if (find_entry(result, "Successful", message.token) != nullptr) {
            outcomes_.push_back({Outcome::Kind::confirmed, message.token});
            return true;
        }
        const nlohmann::json *failed = find_entry(result, "Failed", message.token);
        if (failed == nullptr) {
            failure_ = describe(message.queue, {Cause::unknown, "the response omits a message"});
            return false;
        }
        const auto sender_fault = failed->find("SenderFault");
        const Failure failure = client_.failure_of(text_of(*failed, "Code"), text_of(*failed, "Message"),
                                                   sender_fault != failed->end() && *sender_fault == true ? 400 : 500);
        return !retries(message.queue, failure, message.faults) && reject(message, failure);
    }

    static const nlohmann::json *find_entry(const nlohmann::json &result, const char *list, Token token)
    {
        if (const auto entries = result.find(list); entries != result.end())
            for (const nlohmann::json &entry : *entries)
                if (text_of(entry, "Id") == std::to_string(token))
                    return &entry;
        return nullptr;
    }

    // Pauses the queue if the failure is likely to pass. Such a retry uses none of the event's attempts.
    bool retries(const std::string &name, const Failure &failure, int &faults)
    {
        if (failure.cause != Cause::throttled && (failure.cause != Cause::temporary || ++faults >= max_tries))
            return false;
        Queue &queue = queue_named(name);
        const auto now = Clock::now();
        if (queue.paused_until <= now) // concurrent failures count once
            queue.paused_until = now + queue.backoff.next();
        queue.failing_since = queue.failing_since.value_or(now);
        if (now - *queue.failing_since > stall_shown_after) // the lane's state does not show it if other queues flow
            target_.warn(describe(name, failure), "If SQS throttles the queue, raise its quota or set max_rate.");
        last_error_ = failure.text;
        return true;
    }

    bool reject(const Pending &message, const Failure &failure)
    {
        if (failure.concerns_queue()) // with the keys of another account, the queue is missing
            client_.key_store().suspect();
        const auto [kind, hint] = outcome_of(failure.cause);
        outcomes_.push_back({kind, message.token, describe(message.queue, failure), hint});
        return true;
    }

    // Forgets the queue, because a template can produce any number of names that do not exist.
    void reject_queue(const std::string &name, const Failure &failure)
    {
        waiting_.remove_if([&](const Pending &message) { return message.queue == name && reject(message, failure); });
        if (std::ranges::none_of(calls_, [&](const auto &call) { return call.second.queue == name; }))
            queues_.erase(name);
    }

    static std::pair<Outcome::Kind, const char *> outcome_of(Cause cause)
    {
        switch (cause) {
        case Cause::queue_missing:
            return {Outcome::Kind::unroutable,
                    "Create the queue, or check the region and the AWS account. Its events are parked until then."};
        case Cause::queue_denied:
            return {Outcome::Kind::denied, "Allow sqs:GetQueueUrl and sqs:SendMessage on the queue, and the use of "
                                           "its KMS key. Its events are parked until then."};
        case Cause::content:
            return {Outcome::Kind::unfit, "Check the queue's MaximumMessageSize."};
        default:
            return {Outcome::Kind::refused, ""};
        }
    }

    static std::string describe(const std::string &queue, const Failure &failure)
    {
        return "could not send to SQS queue \"" + queue + "\": " + failure.text;
    }

    void update_status()
    {
        const bool stalled = !(waiting_.empty() && calls_.empty()) && Clock::now() - moved_at_ > stall_shown_after;
        status_.flow = stalled ? Status::Flow::blocked : Status::Flow::open;
        status_.detail =
            !stalled ? "" : "SQS accepts no messages: " + (last_error_.empty() ? "it does not respond" : last_error_);
    }

    ModuleTarget target_;
    Client client_;
    std::list<Pending> waiting_;
    std::map<Token, Call> calls_;
    Token last_call_ = 0;
    std::map<std::string, Queue> queues_;
    std::vector<Outcome> outcomes_;
    Clock::time_point moved_at_; // the last outcome, or the end of an idle time
    std::string last_error_;     // that was retried since then
    std::string failure_;        // ends the connection
    Status status_;
};

} // namespace

OUTBOX_MODULE_EXPORT ModulePublisher *OUTBOX_MODULE_ENTRY(const ModuleTarget &target)
{
    return new SqsPublisher(target);
}

} // namespace outbox::transport::sqs
