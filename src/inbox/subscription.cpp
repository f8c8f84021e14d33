#include "inbox/subscription.hpp"

#include "pg/settings.hpp"
#include "relay/broker/senders.hpp"
#include "transport/amqp/rabbitmq_c.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::inbox {

using namespace std::chrono_literals;
using stats::LaneState;
using transport::Clock;

namespace {

// With the default handler_timeout, this stays below RabbitMQ's shortest supported consumer timeout of a minute.
constexpr auto longest_hold = 10s;

} // namespace

Subscription::Subscription(relay::RelayBroker broker, std::string queue, std::uint16_t prefetch,
                           relay::LaneDisplay &display)
    : queue_(std::move(queue)), prefetch_(prefetch), display_(display),
      backoff_(250ms, 10s, static_cast<unsigned>(MyProcPid))
{
    hosts_.broker = std::move(broker);
    hosts_.broker.target.dead_letters = &display_.counts().dead_letter_queues;
}

// The next worker must know whether the broker has confirmed the end of this consumer.
Subscription::~Subscription()
{
    disconnect();
    display_.show();
}

relay::Retry Subscription::retry_after(const transport::Error &error)
{
    using Kind = transport::Error::Kind;
    relay::Retry retry{.problem = error.what(),
                       .awaits_lease = error.kind() == Kind::leased || error.kind() == Kind::lingering};
    if (error.kind() == Kind::lingering) {
        const auto left = display_.counts().lost_consumers.timeout_at() - Clock::now();
        retry.hint = "The inbox resumes automatically after three heartbeats.";
        retry.delay = std::min(backoff_.next(), std::chrono::ceil<std::chrono::milliseconds>(left));
    } else if (error.kind() == Kind::leased) {
        retry.hint = "Stop the other consumer, or give the inbox a separate queue.";
    } else if (error.reply_code() == AMQP_NOT_FOUND) {
        retry.hint = "Create the queue, for example with outbox.declare_queue().";
    } else if (hosts_.next()) {
        retry.delay = 0ms;
    }
    return retry;
}

void Subscription::guarded(const std::function<void()> &action)
{
    relay::Retry retry;
    try {
        return action();
    } catch (const transport::remote::SenderError &error) {
        display_.count_sender_failure(error.what());
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const transport::Error &error) {
        retry = retry_after(error);
    } catch (const relay::OptionError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    }
    disconnect();
    failed_ = true;
    connect_at_ = Clock::now() + (retry.delay ? *retry.delay : backoff_.next());
    display_.error(retry.problem, retry.hint);
    display_.enter(retry.awaits_lease ? LaneState::waiting_for_lease : LaneState::backing_off, retry.problem);
}

void Subscription::disconnect()
{
    wait_set_.reset();
    consumer_.reset();
    receipts_.clear();
    buffer_full_ = stopping_ = false;
}

// It shows no state, so that `since` stays the start of an outage.
void Subscription::connect()
{
    guarded([&] {
        const relay::ShownWait shown(relay::Wait::connection);
        const transport::Target target = hosts_.prepare();
        display_.broker(target.url.redacted(hosts_.endpoint()));
        consumer_.emplace(relay::inbox_sender_config(),
                          transport::remote::ConsumerTarget{target, hosts_.endpoint(), queue_, prefetch_},
                          display_.counts().lost_consumers, relay::stop_requested);
        display_.show();
        wait_set_.emplace(consumer_->socket());
        hosts_.succeeded();
        overdue_ = failed_ = left_backlog_ = false;
        report_earlier_consumers(consumer_->earlier_consumers());
    });
}

const char *Subscription::limitation() const
{
    if (!earlier_consumers_)
        return "consumes without counting other consumers: the broker refuses a passive declaration";
    if (*earlier_consumers_ > 0 && display_.counts().lost_consumers.any())
        return "consumes beside another consumer, which it takes for that of its lost connection";
    return "";
}

void Subscription::report_earlier_consumers(std::optional<std::uint32_t> count)
{
    earlier_consumers_ = count;
    const bool is_news = worker::notes::add("earlier consumers", worker::notes::forever, count.value_or(UINT32_MAX));
    if (!is_news)
        return;
    if (!count)
        display_.error(limitation(), "Grant the broker user configure permission on the queue, or upgrade RabbitMQ.");
    else if (*count > 0)
        display_.error("resumes although the broker still counts the consumer of a lost connection",
                       "That is normal while a node of the broker is down. Otherwise, look for another consumer.");
}

void Subscription::exchange(bool wants_more)
{
    const bool replicated = standby_.poll();
    watch_held_messages();
    if (!connected())
        return;
    stopping_ = stopping_ || !wants_more || overdue_;
    guarded([&] {
        const auto send_receipts = [&] {
            if (receipts_.empty() || !replicated)
                return;
            consumer_->acknowledge(std::exchange(receipts_, {}));
            backoff_.reset();
        };
        if (!stopping_)
            send_receipts();
        receive();
        if (!stopping_)
            return;
        // Acknowledgements would make room for more. They wait until the window is full or the queue is empty.
        if (consumer_->window_full()) {
            consumer_->cancel();
            left_backlog_ = true;
        }
        const bool all_stored = held_ == 0 && !consumer_->has_partial_message();
        const bool ended = all_stored && (consumer_->cancel_sent() ? consumer_->cancelled() : consumer_->is_drained());
        if (ended || consumer_->cancel_sent())
            send_receipts();
        if (ended && receipts_.empty())
            disconnect();
    });
}

void Subscription::receive()
{
    const std::size_t limit = pg::settings::kilobytes(pg::settings::batch_bytes);
    std::size_t bytes = 0;
    for (const transport::Incoming &message : received_)
        bytes += message.bytes();
    const transport::remote::RemoteConsumer::Sink keep = [&](transport::Incoming &&message) {
        bytes += received_.emplace_back(std::move(message)).bytes();
        ++held_;
        redelivered_ = received_.back().redelivered ? held_ : redelivered_;
        held_since_ = held_since_ ? held_since_ : Clock::now();
    };
    for (bool has_more = true; has_more && bytes < limit;)
        has_more = consumer_->receive(keep);
    buffer_full_ = bytes >= limit;
}

// Messages also wait unread in the socket, so their age is unknown. But the broker sends at most `prefetch` ahead.
void Subscription::watch_held_messages()
{
    const bool caught_up = held_ == 0 && !buffer_full_ && !(connected() && consumer_->has_partial_message());
    if (caught_up || committed_since_ >= prefetch_) {
        held_since_ = caught_up ? std::nullopt : std::optional(Clock::now());
        committed_since_ = 0;
    }
    overdue_ = overdue_ || (held_since_ && Clock::now() - *held_since_ > longest_hold);
}

void Subscription::acknowledge(const std::vector<transport::Receipt> &receipts)
{
    if (receipts.empty())
        return;
    held_ -= receipts.size();
    redelivered_ -= std::min(redelivered_, receipts.size());
    committed_since_ += receipts.size();
    if (connected())
        receipts_.insert(receipts_.end(), receipts.begin(), receipts.end());
    standby_.close(Clock::now());
}

void Subscription::wait(Time deadline)
{
    const Time now = Clock::now();
    deadline = std::clamp<Time>(std::min(deadline, standby_.next_poll(now)), now, now + 1s);
    if (connect_at_ > now)
        deadline = std::min(deadline, connect_at_);
    const long milliseconds = std::chrono::ceil<std::chrono::milliseconds>(deadline - now).count();
    if (connected() && !buffer_full_)
        wait_set_->wait(false, milliseconds, relay::Wait::events);
    else
        relay::wait_for_latch(milliseconds, connected() ? relay::Wait::room : relay::Wait::retry);
}

} // namespace outbox::inbox
