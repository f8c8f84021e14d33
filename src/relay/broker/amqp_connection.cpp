#include "relay/broker/amqp_connection.hpp"

#include "transport/amqp/rabbitmq_c.hpp"

#include <algorithm>

namespace outbox::relay {

using transport::AmqpOutcome;
using transport::Error;
using transport::Outcome;
using transport::QueueDepth;
using Flow = transport::Status::Flow;

namespace {

bool message_may_have_caused(const Error &error)
{
    const auto code = error.reply_code();
    return code == AMQP_INTERNAL_ERROR || code == AMQP_FRAME_ERROR || code == AMQP_SYNTAX_ERROR;
}

std::string unknown_depths(const std::vector<QueueDepth> &depths)
{
    std::string text;
    for (const QueueDepth &depth : depths) {
        if (depth.problem.empty())
            continue;
        text.append(text.empty() ? "" : "; ").append("no depth of a watched queue: ").append(depth.problem);
        if (depth.problem.starts_with(std::to_string(AMQP_ACCESS_REFUSED)))
            text.append(" (grant the broker user configure permission on the queue)");
    }
    return text;
}

} // namespace

AmqpConnection::AmqpConnection(const transport::Target &target, const transport::Endpoint &endpoint,
                               const Limits &limits, Suspects &suspects)
    : client_(target, endpoint), exchange_(target.exchange), limits_(limits), suspects_(suspects)
{
    status_.holds_lease = client_.lease() == transport::Lease::held;
    suspects_.blame.connected();
}

bool AmqpConnection::suspects(const transport::Message &message, bool in_doubt) const
{
    return (in_doubt && suspects_.blame.in_doubt) || suspects_.routes.contains(message.routing_key);
}

// Only the default exchange and topic permissions are known to look at nothing but the routing key. A client cannot ask
// for an exchange's type, and any type can lead to a headers exchange, through a binding or as its alternate exchange.
bool AmqpConnection::fails_by_route(const std::string &route) const
{
    return exchange_.empty() || suspects_.routes.contains(route);
}

void AmqpConnection::publish(const transport::Message &message, transport::Token token)
{
    suspects_.blame.published(message, token, client_.in_flight() == 0);
    client_.publish(message, token);
}

void AmqpConnection::advance(const Sink &sink)
{
    try {
        client_.advance([&](const AmqpOutcome &answer) {
            const Outcome outcome = interpret(answer);
            suspects_.blame.answered(outcome);
            sink(outcome);
        });
        if (!client_.blocked() && client_.oldest_owed_for() > limits_.confirm_timeout)
            throw Error(Error::Kind::lost, "a message was not confirmed within confirm_timeout");
    } catch (const Error &error) {
        assign_blame(error, sink);
        throw;
    }
    update_status();
}

void AmqpConnection::close(std::chrono::milliseconds limit) noexcept
{
    client_.close(limit);
}

Outcome AmqpConnection::interpret(const AmqpOutcome &answer)
{
    const std::string &route = answer.message->routing_key;
    suspects_.routes.erase(route);
    if (answer.kind == AmqpOutcome::Kind::confirmed)
        return {Outcome::Kind::confirmed, answer.token};
    const std::string reply = std::to_string(answer.reply_code) + " " + answer.reply_text;
    const std::string where = "\"" + exchange_ + "\", routing key \"" + route + "\"";
    if (answer.kind == AmqpOutcome::Kind::unfit)
        return {Outcome::Kind::unfit, answer.token, "the broker does not take it: " + reply};
    if (answer.kind == AmqpOutcome::Kind::refused)
        return {Outcome::Kind::refused, answer.token, "the broker refused it (basic.nack), exchange " + where,
                "Check for a full queue with the overflow policy reject-publish, or a bound queue whose node is down. "
                "The message is retried automatically."};
    const std::string error = "no queue takes it: " + reply + ", exchange " + where;
    if (answer.reply_code != AMQP_ACCESS_REFUSED)
        return {Outcome::Kind::unroutable, answer.token, error,
                exchange_.empty() ? "Start the worker that declares this queue, or declare it. Until then, these "
                                    "events and the later ones of their keys are parked."
                                  : "Bind a queue for these events, or exclude them with the relay option "
                                    "\"event_types\". Until then, they and the later events of their keys are parked. "
                                    "\"on_unroutable\" can discard every event without a queue."};
    suspects_.routes.insert(route);
    return {Outcome::Kind::denied, answer.token, error,
            "Grant the broker user write permission on this topic. Its events are parked until then."};
}

void AmqpConnection::assign_blame(const Error &error, const Sink &sink)
{
    suspects_.blame.in_doubt = error.kind() == Error::Kind::unfit || message_may_have_caused(error);
    if (!message_may_have_caused(error))
        return;
    if (const auto outcome =
            suspects_.blame.broken(std::string("it repeatedly caused a broker error: ") + error.what()))
        sink(*outcome);
}

void AmqpConnection::update_status()
{
    status_.depths = client_.queue_depths();
    gate_.look_at(status_.depths);
    if (client_.blocked()) {
        status_.flow = Flow::blocked;
        status_.detail = client_.blocked_reason();
    } else if (gate_.closed()) {
        const auto fullest = std::ranges::max_element(status_.depths, {}, &QueueDepth::messages);
        status_.flow = Flow::queue_full;
        status_.detail = "queue \"" + fullest->queue + "\" holds " + std::to_string(fullest->messages.value_or(0)) +
                         " messages: goes on at " + std::to_string(limits_.depths.resume) +
                         " (resume_depth). If it is a stream, remove it from watch_queues";
    } else {
        status_.flow = Flow::open;
        status_.detail = unknown_depths(status_.depths);
        if (status_.detail.empty() && lacks_lease())
            status_.detail = without_lease;
        if (client_.exchange_unchecked())
            status_.detail.append(status_.detail.empty() ? "" : "; ")
                .append("publishes without checking the exchange: the broker's user may not configure it");
    }
}

} // namespace outbox::relay
