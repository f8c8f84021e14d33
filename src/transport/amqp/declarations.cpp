#include "transport/amqp/declarations.hpp"

#include "transport/addresses.hpp"
#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/amqp_session.hpp"

#include <functional>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

class Declaring {
  public:
    Declaring(FrameStream &stream, Clock::time_point deadline) : stream_(stream), deadline_(deadline) {}

    // The main queue can get messages as soon as it exists, so it can never be deleted again. It is therefore created
    // last, when the arguments of the existing queues and the permissions to bind it have been checked.
    void declare(Declarations &declarations)
    {
        std::set<std::string> missing;
        for (QueueDeclaration &queue : declarations.queues) {
            if (queue.is_only_bound)
                continue;
            if (finds([&] { declare_queue(queue, true); }))
                match_existing(queue);
            else
                missing.insert(queue.name);
        }
        if (const QueueDeclaration &main = declarations.queues.back(); missing.contains(main.name))
            for (const std::string &key : main.binding_keys)
                finds([&] { bind(main, key); }); // RabbitMQ checks the permissions before it looks for the queue
        for (const ExchangeDeclaration &exchange : declarations.exchanges) {
            declare_exchange(exchange);
            exchanges_.push_back(exchange.name);
        }
        for (const QueueDeclaration &queue : declarations.queues) {
            if (missing.contains(queue.name)) {
                declare_queue(queue);
                created_.push_back(queue.name);
            }
            for (const std::string &key : queue.binding_keys)
                bind(queue, key);
        }
    }

    // After a refusal. If the main queue exists, whoever has created it, the others serve it and stay.
    void undo(const QueueDeclaration &main)
    try {
        if (exchanges_.empty())
            return;
        reopen_channel(stream_, deadline_);
        if (finds([&] { declare_queue(main, true); }))
            return;
        for (const std::string &queue : created_)
            call("", AMQP_QUEUE_DELETE_METHOD, amqp_queue_delete_t{.queue = as_bytes(queue)});
        for (const std::string &exchange : exchanges_)
            call("", AMQP_EXCHANGE_DELETE_METHOD,
                 amqp_exchange_delete_t{.exchange = as_bytes(exchange), .if_unused = 1});
    } catch (const Error &) {
        return; // the first refusal is the one to report
    }

  private:
    // `purpose` names the request if the broker refuses it.
    void call(const std::string &purpose, amqp_method_number_t id, auto fields)
    {
        request(stream_, id, fields, deadline_, purpose);
    }

    // Whether the broker has found the queue that the request is about.
    bool finds(const std::function<void()> &request) { return passes(AMQP_NOT_FOUND, request); }

    // False if the broker refuses the request with this code.
    bool passes(std::uint16_t refusal, const std::function<void()> &request)
    try {
        request();
        return true;
    } catch (const Refused &refused) {
        if (refused.reply_code() != refusal)
            throw;
        reopen_channel(stream_, deadline_);
        return false;
    }

    // AMQP cannot ask for a queue's arguments. It only refuses a declaration that has others.
    void match_existing(QueueDeclaration &queue)
    try {
        declare_queue(queue);
    } catch (const Refused &refused) {
        if (refused.reply_code() != AMQP_PRECONDITION_FAILED || queue.alternatives.empty())
            throw;
        reopen_channel(stream_, deadline_);
        for (const QueueArguments &arguments : queue.alternatives) {
            queue.arguments = arguments;
            if (passes(AMQP_PRECONDITION_FAILED, [&] { declare_queue(queue); }))
                return;
        }
        throw;
    }

    void declare_exchange(const ExchangeDeclaration &exchange)
    {
        call("to declare exchange \"" + exchange.name + "\"", AMQP_EXCHANGE_DECLARE_METHOD,
             amqp_exchange_declare_t{
                 .exchange = as_bytes(exchange.name), .type = as_bytes(exchange.type), .durable = 1});
    }

    void declare_queue(const QueueDeclaration &queue, bool is_passive = false)
    {
        std::vector<amqp_table_entry_t> entries;
        append_fields(queue.arguments, entries);
        call("to declare queue \"" + queue.name + "\"", AMQP_QUEUE_DECLARE_METHOD,
             amqp_queue_declare_t{.queue = as_bytes(queue.name),
                                  .passive = is_passive ? 1 : 0,
                                  .durable = 1,
                                  .arguments = {static_cast<int>(entries.size()), entries.data()}});
    }

    void bind(const QueueDeclaration &queue, const std::string &key)
    {
        call("to bind queue \"" + queue.name + "\" to exchange \"" + queue.exchange + "\"", AMQP_QUEUE_BIND_METHOD,
             amqp_queue_bind_t{
                 .queue = as_bytes(queue.name), .exchange = as_bytes(queue.exchange), .routing_key = as_bytes(key)});
    }

    FrameStream &stream_;
    Clock::time_point deadline_;
    std::vector<std::string> exchanges_; // declared, but maybe not created
    std::vector<std::string> created_;
};

} // namespace

Declarations declare(const Target &target, const Endpoint &endpoint, Declarations declarations)
{
    const Clock::time_point deadline = Clock::now() + target.connect_timeout;
    const OpenSession session = open_session(target, endpoint);
    Declaring declaring(*session.stream, deadline);
    try {
        declaring.declare(declarations);
    } catch (const Refused &) {
        declaring.undo(declarations.queues.back());
        throw;
    }
    session.stream->close(0, time_left(deadline));
    return declarations;
}

} // namespace outbox::transport
