#include "transport/amqp/declarations.hpp"

#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/waiting_socket.hpp"

#include <algorithm>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

class Declaring {
  public:
    Declaring(amqp_connection_state_t connection, Clock::time_point deadline)
        : connection_(connection), deadline_(deadline)
    {
    }

    // The queues that exist come first. Other arguments are the most likely refusal, and nothing is created before it.
    void declare(const Declarations &declarations)
    {
        std::vector<const QueueDeclaration *> missing;
        for (const QueueDeclaration &queue : declarations.queues) {
            if (queue.is_only_bound)
                continue;
            if (exists(queue.name))
                declare_queue(queue);
            else
                missing.push_back(&queue);
        }
        for (const ExchangeDeclaration &exchange : declarations.exchanges) {
            declare_exchange(exchange);
            exchanges_.push_back(exchange.name);
        }
        for (const QueueDeclaration *queue : missing) {
            declare_queue(*queue);
            created_.push_back(queue->name);
        }
        for (const QueueDeclaration &queue : declarations.queues)
            for (const std::string &key : queue.binding_keys) {
                bind(queue, key);
                is_in_use_ = &queue == &declarations.queues.back();
            }
    }

    // After a refusal. Nothing is deleted once the main queue has a binding, or if someone else has created it.
    void undo(const std::string &main_queue)
    try {
        if (is_in_use_ || (created_.empty() && exchanges_.empty()))
            return;
        reopen_channel();
        if (std::ranges::count(created_, main_queue) == 0 && exists(main_queue))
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

    bool exists(const std::string &queue)
    try {
        call("to declare queue \"" + queue + "\"", amqp_queue_declare, as_bytes(queue), 1 /* passive */, 0, 0, 0,
             amqp_empty_table);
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

    void declare_queue(const QueueDeclaration &queue)
    {
        std::vector<amqp_table_entry_t> entries;
        append_fields(queue.arguments, entries);
        call("to declare queue \"" + queue.name + "\"", amqp_queue_declare, as_bytes(queue.name), 0, 1 /* durable */, 0,
             0, amqp_table_t{static_cast<int>(entries.size()), entries.data()});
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
    bool is_in_use_ = false;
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
        declaring.undo(declarations.queues.back().name);
        throw;
    }
    limit_rpc(session.connection.get(), deadline);
    static_cast<void>(amqp_connection_close(session.connection.get(), AMQP_REPLY_SUCCESS));
}

} // namespace outbox::transport
