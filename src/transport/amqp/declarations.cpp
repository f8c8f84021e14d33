#include "transport/amqp/declarations.hpp"

#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/waiting_socket.hpp"

#include <functional>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

class Declaring {
  public:
    Declaring(amqp_connection_state_t connection, Clock::time_point deadline)
        : connection_(connection), deadline_(deadline)
    {
    }

    // The main queue can get messages as soon as it exists, so it can never be deleted again. It is therefore created
    // last, when the arguments of the existing queues and the permissions to bind it have been checked.
    void declare(const Declarations &declarations)
    {
        std::set<std::string> missing;
        for (const QueueDeclaration &queue : declarations.queues) {
            if (queue.is_only_bound)
                continue;
            if (finds([&] { declare_queue(queue, true); }))
                declare_queue(queue);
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
        reopen_channel();
        if (finds([&] { declare_queue(main, true); }))
            return;
        for (const std::string &queue : created_)
            call("", amqp_queue_delete, as_bytes(queue), 0, 0);
        for (const std::string &exchange : exchanges_)
            call("", amqp_exchange_delete, as_bytes(exchange), 1 /* if it has no bindings */);
    } catch (const Error &) {
        return; // the first refusal is the one to report
    }

  private:
    // `purpose` names the request if the broker refuses it.
    void call(const std::string &purpose, auto method, auto... arguments)
    {
        limit_rpc(connection_, deadline_);
        method(connection_, publish_channel, arguments...);
        const amqp_rpc_reply_t reply = amqp_get_rpc_reply(connection_);
        if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION)
            throw_refused(purpose, reply.reply);
        if (reply.reply_type != AMQP_RESPONSE_NORMAL)
            throw_lost(reply.library_error);
    }

    // A refusal has closed it.
    void reopen_channel()
    {
        amqp_channel_close_ok_t closed{};
        amqp_send_method(connection_, publish_channel, AMQP_CHANNEL_CLOSE_OK_METHOD, &closed);
        call("a channel", amqp_channel_open);
    }

    // Whether the broker has found the queue that the request is about.
    bool finds(const std::function<void()> &request)
    try {
        request();
        return true;
    } catch (const Refused &refused) {
        if (refused.reply_code() != AMQP_NOT_FOUND)
            throw;
        reopen_channel();
        return false;
    }

    void declare_exchange(const ExchangeDeclaration &exchange)
    {
        call("to declare exchange \"" + exchange.name + "\"", amqp_exchange_declare, as_bytes(exchange.name),
             as_bytes(exchange.type), 0, 1 /* durable */, 0, 0, amqp_empty_table);
    }

    void declare_queue(const QueueDeclaration &queue, bool is_passive = false)
    {
        std::vector<amqp_table_entry_t> entries;
        append_fields(queue.arguments, entries);
        call("to declare queue \"" + queue.name + "\"", amqp_queue_declare, as_bytes(queue.name), is_passive ? 1 : 0,
             1 /* durable */, 0, 0, amqp_table_t{static_cast<int>(entries.size()), entries.data()});
    }

    void bind(const QueueDeclaration &queue, const std::string &key)
    {
        call("to bind queue \"" + queue.name + "\" to exchange \"" + queue.exchange + "\"", amqp_queue_bind,
             as_bytes(queue.name), as_bytes(queue.exchange), as_bytes(key), amqp_empty_table);
    }

    amqp_connection_state_t connection_;
    Clock::time_point deadline_;
    std::vector<std::string> exchanges_; // declared, but maybe not created
    std::vector<std::string> created_;
};

} // namespace

void declare(const Target &target, const Endpoint &endpoint, const Declarations &declarations)
{
    const Clock::time_point deadline = Clock::now() + target.connect_timeout;
    const OpenSession session = open_session(target, endpoint);
    const WaitingSocket waiting(amqp_get_sockfd(session.connection.get()));
    Declaring declaring(session.connection.get(), deadline);
    try {
        declaring.declare(declarations);
    } catch (const Refused &) {
        declaring.undo(declarations.queues.back());
        throw;
    }
    limit_rpc(session.connection.get(), deadline);
    static_cast<void>(amqp_connection_close(session.connection.get(), AMQP_REPLY_SUCCESS));
}

} // namespace outbox::transport
