#include "transport/amqp/declarations.hpp"

#include "transport/amqp/amqp_content.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "transport/waiting_socket.hpp"

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

class Declaring {
  public:
    Declaring(amqp_connection_state_t connection, Clock::time_point deadline)
        : connection_(connection), deadline_(deadline)
    {
    }

    void exchange(const ExchangeDeclaration &exchange)
    {
        limit_rpc(connection_, deadline_);
        amqp_exchange_declare(connection_, publish_channel, as_bytes(exchange.name), as_bytes(exchange.type), 0,
                              1 /* durable */, 0, 0, amqp_empty_table);
        require_reply("to declare exchange \"" + exchange.name + "\"");
    }

    void queue(const QueueDeclaration &queue)
    {
        std::vector<amqp_table_entry_t> entries;
        append_fields(queue.arguments, entries);
        limit_rpc(connection_, deadline_);
        amqp_queue_declare(connection_, publish_channel, as_bytes(queue.name), 0, 1 /* durable */, 0, 0,
                           {static_cast<int>(entries.size()), entries.data()});
        require_reply("to declare queue \"" + queue.name + "\"");
        for (const std::string &key : queue.binding_keys) {
            limit_rpc(connection_, deadline_);
            amqp_queue_bind(connection_, publish_channel, as_bytes(queue.name), as_bytes(queue.exchange), as_bytes(key),
                            amqp_empty_table);
            require_reply("to bind queue \"" + queue.name + "\" to exchange \"" + queue.exchange + "\"");
        }
    }

  private:
    void require_reply(const std::string &purpose)
    {
        const amqp_rpc_reply_t reply = amqp_get_rpc_reply(connection_);
        if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION)
            throw_refused(purpose, reply.reply);
        if (reply.reply_type != AMQP_RESPONSE_NORMAL)
            throw_lost(reply.library_error);
    }

    amqp_connection_state_t connection_;
    Clock::time_point deadline_;
};

} // namespace

void declare(const Target &target, const Endpoint &endpoint, const Declarations &declarations)
{
    const Clock::time_point deadline = Clock::now() + target.connect_timeout;
    const OpenSession session = open_session(target, endpoint);
    const WaitingSocket waiting(amqp_get_sockfd(session.connection.get()));
    Declaring declaring(session.connection.get(), deadline);
    for (const ExchangeDeclaration &exchange : declarations.exchanges)
        declaring.exchange(exchange);
    for (const QueueDeclaration &queue : declarations.queues)
        declaring.queue(queue);
    limit_rpc(session.connection.get(), deadline);
    static_cast<void>(amqp_connection_close(session.connection.get(), AMQP_REPLY_SUCCESS));
}

} // namespace outbox::transport
