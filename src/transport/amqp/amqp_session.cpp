#include "transport/amqp/amqp_session.hpp"

#include "transport/amqp/send_room.hpp"
#include "transport/tcp_connect.hpp"
#include "transport/amqp/tls_connect.hpp"
#include "transport/waiting_socket.hpp"

#include <algorithm>
#include <chrono>
#include <iterator>
#include <new>

#include <sys/time.h>
#include <unistd.h>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

timeval time_left(Clock::time_point deadline)
{
    using std::chrono::microseconds;
    // Zero would be no time at all to librabbitmq, but a call in progress deserves its error.
    const auto left = std::max(microseconds(1000), std::chrono::ceil<microseconds>(deadline - Clock::now()));
    return {left.count() / 1000000, left.count() % 1000000};
}

// What a broker that said no means. Its words never hold the password.
struct Refusal {
    std::uint16_t code;
    std::string text;
    amqp_method_number_t request;
};

amqp_method_number_t request_of(const auto &close)
{
    return amqp_method_number_t{close.class_id} << 16U | close.method_id;
}

Refusal refusal(const amqp_method_t &method)
{
    // connection.close and channel.close have the same fields in the same order, but not the same type.
    if (method.id == AMQP_CONNECTION_CLOSE_METHOD) {
        const auto *close = static_cast<const amqp_connection_close_t *>(method.decoded);
        return {close->reply_code, broker_text(close->reply_code, close->reply_text), request_of(*close)};
    }
    const auto *close = static_cast<const amqp_channel_close_t *>(method.decoded);
    return {close->reply_code, broker_text(close->reply_code, close->reply_text), request_of(*close)};
}

class Opening {
  public:
    Opening(const Target &target, const Endpoint &endpoint)
        : target_(target), endpoint_(endpoint), deadline_(Clock::now() + target.connect_timeout)
    {
    }

    OpenSession open()
    {
        check_names();
        const bool has_certificate = target_.url.tls && !target_.tls.cert_file.empty();
        if ((target_.url.parameters.external_login || !log_in(AMQP_SASL_METHOD_PLAIN)) &&
            !(has_certificate && log_in(AMQP_SASL_METHOD_EXTERNAL)))
            throw Error(
                Error::Kind::login,
                "broker offers no usable login mechanism: enable PLAIN, or use EXTERNAL with a TLS client certificate");
        const WaitingSocket waiting(amqp_get_sockfd(state()));
        open_channel();
        if (!target_.lease.empty())
            take_lease();
        if (!target_.exchange.empty())
            check_exchange();
        set_rpc_timeout();
        amqp_confirm_select(state(), publish_channel);
        require_reply("confirms");
        amqp_maybe_release_buffers(state());
        return {std::move(connection_), lease_, lease_queue_, exchange_unchecked_};
    }

  private:
    amqp_connection_state_t state() const { return connection_.get(); }

    void check_names() const
    {
        for (const std::string *name : {&target_.exchange, &target_.exchange_type})
            if (name->size() > 255)
                throw Error(Error::Kind::closed, "exchange name or type is longer than 255 bytes");
    }

    void connect()
    {
        leave_openssl_alone();
        if (target_.url.tls) {
            connection_ = connect_tls(target_.tls, endpoint_, deadline_);
            return;
        }
        const int fd = connect_tcp(endpoint_, deadline_);
        connection_.reset(amqp_new_connection());
        amqp_socket_t *socket = connection_ ? amqp_tcp_socket_new(state()) : nullptr;
        if (socket == nullptr) {
            ::close(fd);
            throw std::bad_alloc();
        }
        amqp_tcp_socket_set_sockfd(socket, fd);
    }

    bool log_in(amqp_sasl_method_enum mechanism);
    void open_channel();
    void reopen_channel();
    void take_lease();
    void go_without_lease();
    bool answers(const std::string &queue);
    std::uint16_t refusal_code();
    [[noreturn]] void throw_held(const std::string &queue);
    void check_exchange();
    void declare_exchange();

    void set_rpc_timeout() { limit_rpc(state(), deadline_); }

    // What the last remote call came to; `purpose` names it in errors.
    void require_reply(const std::string &purpose)
    {
        const amqp_rpc_reply_t reply = amqp_get_rpc_reply(state());
        if (reply.reply_type == AMQP_RESPONSE_NORMAL)
            return;
        if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION)
            throw_refused(purpose, reply.reply);
        throw_no_answer(reply.library_error);
    }

    [[noreturn]] void throw_no_answer(int status, const std::string &hint = {}) const
    {
        const std::string who = "broker " + endpoint_.host + " port " + std::to_string(endpoint_.port);
        if (status == AMQP_STATUS_TIMEOUT || status == AMQP_STATUS_HEARTBEAT_TIMEOUT)
            throw Error(Error::Kind::unreachable,
                        who + " did not answer within " + std::to_string(target_.connect_timeout.count()) + " ms");
        if (status == AMQP_STATUS_CONNECTION_CLOSED || status == AMQP_STATUS_SOCKET_ERROR)
            throw Error(Error::Kind::unreachable, who + " closed the connection during the handshake" + hint);
        // With TLS 1.3 a broker tells only now that it does not take the client's certificate.
        if (status == AMQP_STATUS_SSL_ERROR)
            throw Error(Error::Kind::unreachable, who + " broke the TLS connection off: " + tls_problem() + hint);
        throw Error(Error::Kind::unreachable,
                    who + " does not speak AMQP 0-9-1 as expected: " + amqp_error_string2(status));
    }

    const Target &target_;
    const Endpoint &endpoint_;
    Clock::time_point deadline_;
    Connection connection_;
    Lease lease_ = Lease::none;
    std::string lease_queue_;
    bool exchange_unchecked_ = false;
};

amqp_table_entry_t utf8_entry(const char *name, std::string_view value)
{
    amqp_table_entry_t entry{};
    entry.key = amqp_cstring_bytes(name);
    entry.value.kind = AMQP_FIELD_KIND_UTF8;
    entry.value.value.bytes = as_bytes(value);
    return entry;
}

amqp_table_entry_t capability(const char *name)
{
    amqp_table_entry_t entry{};
    entry.key = amqp_cstring_bytes(name);
    entry.value.kind = AMQP_FIELD_KIND_BOOLEAN;
    entry.value.value.boolean = 1;
    return entry;
}

// Connects and logs in. False: the broker does not offer the mechanism.
bool Opening::log_in(amqp_sasl_method_enum mechanism)
{
    connect();
    const WaitingSocket waiting(amqp_get_sockfd(state()));
    // connection.blocked is sent only to clients that announce it; a refused login is told, not just hung up on.
    amqp_table_entry_t capabilities[] = {
        capability("connection.blocked"),     capability("publisher_confirms"),           capability("basic.nack"),
        capability("consumer_cancel_notify"), capability("authentication_failure_close"),
    };
    amqp_table_entry_t properties[] = {
        utf8_entry("product", "outbox_relay"),
        utf8_entry("connection_name", target_.connection_name),
        {},
    };
    properties[2].key = amqp_cstring_bytes("capabilities");
    properties[2].value.kind = AMQP_FIELD_KIND_TABLE;
    properties[2].value.value.table = {static_cast<int>(std::size(capabilities)), capabilities};
    const amqp_table_t table = {static_cast<int>(std::size(properties)), properties};

    const timeval left = time_left(deadline_);
    amqp_set_handshake_timeout(state(), &left);
    const auto frame_max = static_cast<int>(SendRoom(amqp_get_sockfd(state())).frame_max());
    const amqp_rpc_reply_t reply = amqp_login_with_properties(
        state(), target_.url.vhost.c_str(), 0, frame_max, static_cast<int>(target_.heartbeat.count()), &table,
        mechanism, target_.url.user.c_str(), target_.url.password.c_str());
    if (reply.reply_type == AMQP_RESPONSE_LIBRARY_EXCEPTION &&
        reply.library_error == AMQP_STATUS_BROKER_UNSUPPORTED_SASL_METHOD)
        return false;
    if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION && mechanism == AMQP_SASL_METHOD_EXTERNAL)
        throw Error(Error::Kind::login, "broker refused the login by client certificate: " + refusal(reply.reply).text);
    if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION) {
        const Refusal refused = refusal(reply.reply);
        const bool login = refused.code == AMQP_ACCESS_REFUSED || refused.code == AMQP_NOT_ALLOWED ||
                           refused.code == AMQP_INVALID_PATH;
        std::string text = "broker refused the login of user \"" + target_.url.shown_user() + "\" to virtual host \"" +
                           target_.url.vhost + "\": " + refused.text;
        if (refused.code == AMQP_ACCESS_REFUSED && target_.url.user == "guest")
            text += " (a wrong password, or \"guest\" from another machine, which RabbitMQ lets in over loopback only)";
        else if (refused.code == AMQP_ACCESS_REFUSED && target_.url.user_is_secret)
            text += " (in credentials of two lines, spaces and quotes are part of the password)";
        throw Error(login ? Error::Kind::login : Error::Kind::closed, text);
    }
    if (reply.reply_type != AMQP_RESPONSE_NORMAL)
        throw_no_answer(reply.library_error, target_.url.tls ? client_certificate_hint(target_.tls) : "");
    if (amqp_get_frame_max(state()) < AMQP_FRAME_MIN_SIZE)
        throw Error(Error::Kind::closed, "broker offers frames of " + std::to_string(amqp_get_frame_max(state())) +
                                             " bytes, below AMQP's minimum");
    return true;
}

void Opening::open_channel()
{
    set_rpc_timeout();
    amqp_channel_open(state(), publish_channel);
    require_reply("a channel");
}

// What the broker has refused has closed the channel.
void Opening::reopen_channel()
{
    amqp_channel_close_ok_t closed{};
    const int status = amqp_send_method(state(), publish_channel, AMQP_CHANNEL_CLOSE_OK_METHOD, &closed);
    if (status != AMQP_STATUS_OK)
        throw_no_answer(status);
    open_channel();
}

// Why the broker has closed the channel instead of answering the last call; 0: it has not.
std::uint16_t Opening::refusal_code()
{
    const amqp_rpc_reply_t reply = amqp_get_rpc_reply(state());
    const bool closed =
        reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION && reply.reply.id == AMQP_CHANNEL_CLOSE_METHOD;
    return closed ? refusal(reply.reply).code : 0;
}

// An exclusive queue belongs to this connection and goes with it. No message ever gets into it. Where quorum queues are
// the default, it has to be told that it is none. To delete a queue that is not there is no error, so that shows
// whether somebody has it; only after the own one is taken, or two could pass each other.
void Opening::take_lease()
{
    amqp_table_entry_t classic = utf8_entry("x-queue-type", "classic");
    for (const std::string &queue : lease_queues(target_.lease)) {
        if (target_.lost_leases.contains(queue))
            continue;
        set_rpc_timeout();
        if (lease_queue_.empty())
            amqp_queue_declare(state(), publish_channel, as_bytes(queue), 0, 0, 1 /* exclusive */, 0, {1, &classic});
        else
            amqp_queue_delete(state(), publish_channel, as_bytes(queue), 0, 0);
        const std::uint16_t code = refusal_code();
        if (code == AMQP_RESOURCE_LOCKED)
            throw_held(queue);
        if (code == AMQP_ACCESS_REFUSED)
            return go_without_lease();
        // At the limit of queues, a copy of this server would get the same answer, and both would publish.
        if (code == AMQP_PRECONDITION_FAILED)
            require_reply("the lease (allow one more queue per lane, or set the relay option \"lease\": false)");
        require_reply("lease \"" + queue + "\"");
        if (lease_queue_.empty())
            lease_queue_ = queue;
    }
    if (lease_queue_.empty())
        throw LeaseHeld(target_.lease, false);
    lease_ = Lease::held;
}

// Another server may hold the lease as another user, or since before the permission was revoked. Up to RabbitMQ 4.2.5,
// every user can see that.
void Opening::go_without_lease()
{
    lease_ = Lease::not_permitted;
    deadline_ += target_.connect_timeout; // these checks take as many round trips as all the rest
    reopen_channel();
    const std::string own = std::exchange(lease_queue_, {});
    for (const std::string &queue : lease_queues(target_.lease)) {
        if (queue == own || target_.lost_leases.contains(queue))
            continue;
        if (const bool answered = answers(queue); !answered || refusal_code() == AMQP_RESOURCE_LOCKED)
            throw LeaseHeld(queue, answered);
        if (refusal_code() == 0)
            require_reply("lease \"" + queue + "\"");
        else
            reopen_channel();
    }
}

// To tell how many messages are in a queue, the broker asks the node where it is: that of its holder. While that node
// is down it tries for a minute.
bool Opening::answers(const std::string &queue)
{
    constexpr std::chrono::seconds enough{1};
    limit_rpc(state(), Clock::now() + enough);
    amqp_queue_declare(state(), publish_channel, as_bytes(queue), 1 /* passive */, 0, 0, 0, amqp_empty_table);
    const amqp_rpc_reply_t reply = amqp_get_rpc_reply(state());
    return reply.reply_type != AMQP_RESPONSE_LIBRARY_EXCEPTION || reply.library_error != AMQP_STATUS_TIMEOUT;
}

void Opening::throw_held(const std::string &queue)
{
    reopen_channel();
    throw LeaseHeld(queue, answers(queue));
}

// Passively first: that needs no permission to configure, and an exchange of another type is used as it is.
// RabbitMQ 4.2.6 and 4.3.0 do demand that permission. The first message then shows whether the exchange exists.
void Opening::check_exchange()
{
    set_rpc_timeout();
    amqp_exchange_declare(state(), publish_channel, as_bytes(target_.exchange), as_bytes(target_.exchange_type),
                          1 /* passive */, 1 /* durable */, 0, 0, amqp_empty_table);
    exchange_unchecked_ = refusal_code() == AMQP_ACCESS_REFUSED;
    if (exchange_unchecked_)
        reopen_channel();
    else if (refusal_code() == AMQP_NOT_FOUND && target_.declare)
        declare_exchange();
    else
        require_reply("exchange \"" + target_.exchange + "\"");
}

void Opening::declare_exchange()
{
    reopen_channel();
    set_rpc_timeout();
    amqp_exchange_declare(state(), publish_channel, as_bytes(target_.exchange), as_bytes(target_.exchange_type), 0,
                          1 /* durable */, 0, 0, amqp_empty_table);
    require_reply("to declare exchange \"" + target_.exchange + "\" of type \"" + target_.exchange_type + "\"");
    set_rpc_timeout();
}

} // namespace

OpenSession open_session(const Target &target, const Endpoint &endpoint)
{
    return Opening(target, endpoint).open();
}

void limit_rpc(amqp_connection_state_t connection, Clock::time_point deadline)
{
    const timeval left = time_left(deadline);
    amqp_set_rpc_timeout(connection, &left);
}

void throw_refused(const std::string &purpose, const amqp_method_t &answer)
{
    const Refusal refused = refusal(answer);
    throw Refused("broker refused " + purpose + ": " + refused.text, refused.code, refused.request);
}

void throw_lost(int status)
{
    if (status == AMQP_STATUS_HEARTBEAT_TIMEOUT)
        throw Error(Error::Kind::lost, "connection to the broker lost: its heartbeats stopped");
    if (status == AMQP_STATUS_NO_MEMORY)
        throw std::bad_alloc();
    const std::string reason = status == AMQP_STATUS_SSL_ERROR ? tls_problem() : amqp_error_string2(status);
    throw Error(Error::Kind::lost, "connection to the broker lost: " + reason);
}

std::string broker_text(std::uint16_t code, amqp_bytes_t text)
{
    return std::to_string(code) + " " + std::string(as_view(text));
}

} // namespace outbox::transport
