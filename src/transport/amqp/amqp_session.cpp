#include "transport/amqp/amqp_session.hpp"

#include <algorithm>
#include <chrono>
#include <iterator>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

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

    OpenSession open();

  private:
    void check_names() const
    {
        for (const std::string *name : {&target_.exchange, &target_.exchange_type})
            if (name->size() > 255)
                throw Error(Error::Kind::closed, "exchange name or type is longer than 255 bytes");
    }

    void log_in();
    void authenticate(const amqp_connection_start_t &start);
    void tune(const amqp_connection_tune_t &offer);
    amqp_method_t await_login(amqp_method_number_t wanted);
    void take_lease();
    void go_without_lease();
    std::optional<amqp_method_t> look_at(const std::string &queue);
    [[noreturn]] void throw_held(const std::string &queue);
    void check_exchange();

    // Returns the broker's reply, or its refusal.
    amqp_method_t ask(amqp_method_number_t id, auto fields)
    {
        const auto reply = stream_->call(publish_channel, id, fields, deadline_);
        return reply ? *reply : throw NoAnswer();
    }

    [[noreturn]] void throw_unreachable(const std::string &what) const
    {
        throw Error(Error::Kind::unreachable,
                    "broker " + endpoint_.host + " port " + std::to_string(endpoint_.port) + " " + what);
    }

    const Target &target_;
    const Endpoint &endpoint_;
    Clock::time_point deadline_;
    std::unique_ptr<FrameStream> stream_;
    bool uses_certificate_ = false; // to log in
    Lease lease_ = Lease::none;
    std::string lease_queue_;
    bool exchange_unchecked_ = false;
};

OpenSession Opening::open()
try {
    check_names();
    log_in();
    request(*stream_, AMQP_CHANNEL_OPEN_METHOD, amqp_channel_open_t{}, deadline_, "a channel");
    if (!target_.lease.empty())
        take_lease();
    if (!target_.exchange.empty())
        check_exchange();
    request(*stream_, AMQP_CONFIRM_SELECT_METHOD, amqp_confirm_select_t{}, deadline_, "confirms");
    return {std::move(stream_), lease_, lease_queue_, exchange_unchecked_};
} catch (const NoAnswer &) {
    throw_unreachable("did not answer within " + std::to_string(target_.connect_timeout.count()) + " ms");
} catch (const ConnectionEnded &ended) {
    // With TLS 1.3 a broker tells only now that it does not take the client's certificate.
    throw_unreachable("closed the connection during the handshake: " + ended.reason());
} catch (const BadFrame &bad) {
    throw_unreachable(std::string("does not speak AMQP 0-9-1 as expected: ") + bad.what());
}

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

void Opening::log_in()
{
    stream_ = std::make_unique<FrameStream>(
        open_stream(endpoint_, target_.url.tls ? std::optional(target_.tls) : std::nullopt, deadline_));
    authenticate(fields_of<amqp_connection_start_t>(await_login(AMQP_CONNECTION_START_METHOD)));
    tune(fields_of<amqp_connection_tune_t>(await_login(AMQP_CONNECTION_TUNE_METHOD)));
    stream_->add_method(0, AMQP_CONNECTION_OPEN_METHOD,
                        amqp_connection_open_t{.virtual_host = as_bytes(target_.url.vhost), .insist = 1});
    await_login(AMQP_CONNECTION_OPEN_OK_METHOD);
}

void Opening::authenticate(const amqp_connection_start_t &start)
{
    const auto between_spaces = [](std::string_view words) { return std::string(" ").append(words).append(" "); };
    const auto offers = [&](std::string_view mechanism) {
        return between_spaces(as_view(start.mechanisms)).find(between_spaces(mechanism)) != std::string::npos;
    };
    const AmqpUrl &url = target_.url;
    uses_certificate_ = url.parameters.external_login || !offers("PLAIN");
    if (uses_certificate_ && !(url.tls && !target_.tls.cert_file.empty() && offers("EXTERNAL")))
        throw Error(
            Error::Kind::login,
            "broker offers no usable login mechanism: enable PLAIN, or use EXTERNAL with a TLS client certificate");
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

    const std::string response = uses_certificate_ ? url.user : '\0' + url.user + '\0' + url.password;
    stream_->add_method(0, AMQP_CONNECTION_START_OK_METHOD,
                        amqp_connection_start_ok_t{.client_properties = table,
                                                   .mechanism = as_bytes(uses_certificate_ ? "EXTERNAL" : "PLAIN"),
                                                   .response = as_bytes(response),
                                                   .locale = as_bytes("en_US")},
                        AMQP_FRAME_MIN_SIZE + response.size());
}

// The lower of two limits holds, and 0 stands for none.
void Opening::tune(const amqp_connection_tune_t &offer)
{
    FrameStream::Tuning tuning{.channel_max = offer.channel_max, .heartbeat = target_.heartbeat};
    if (offer.frame_max != 0)
        tuning.frame_max = std::min<std::size_t>(tuning.frame_max, offer.frame_max);
    if (offer.heartbeat != 0)
        tuning.heartbeat = std::min(tuning.heartbeat, std::chrono::seconds(offer.heartbeat));
    if (tuning.frame_max < AMQP_FRAME_MIN_SIZE)
        throw Error(Error::Kind::closed,
                    "broker offers frames of " + std::to_string(tuning.frame_max) + " bytes, below AMQP's minimum");
    stream_->add_method(0, AMQP_CONNECTION_TUNE_OK_METHOD,
                        amqp_connection_tune_ok_t{.channel_max = tuning.channel_max,
                                                  .frame_max = static_cast<std::uint32_t>(tuning.frame_max),
                                                  .heartbeat = static_cast<std::uint16_t>(tuning.heartbeat.count())});
    stream_->tune(tuning);
}

amqp_method_t Opening::await_login(amqp_method_number_t wanted)
{
    const std::optional<amqp_method_t> reply = stream_->await(0, wanted, deadline_);
    if (!reply)
        throw NoAnswer();
    if (reply->id == wanted)
        return *reply;
    const Refusal refused = refusal(*reply);
    if (uses_certificate_)
        throw Error(Error::Kind::login, "broker refused the login by client certificate: " + refused.text);
    const bool login =
        refused.code == AMQP_ACCESS_REFUSED || refused.code == AMQP_NOT_ALLOWED || refused.code == AMQP_INVALID_PATH;
    std::string text = "broker refused the login of user \"" + target_.url.shown_user() + "\" to virtual host \"" +
                       target_.url.vhost + "\": " + refused.text;
    if (refused.code == AMQP_ACCESS_REFUSED && target_.url.user == "guest")
        text += " (a wrong password, or \"guest\" from another machine, which RabbitMQ lets in over loopback only)";
    else if (refused.code == AMQP_ACCESS_REFUSED && target_.url.user_is_secret)
        text += " (in credentials of two lines, spaces and quotes are part of the password)";
    throw Error(login ? Error::Kind::login : Error::Kind::closed, text);
}

// Why the broker has closed the channel instead of answering; 0: it has not.
std::uint16_t refusal_code(const amqp_method_t &reply)
{
    return reply.id == AMQP_CHANNEL_CLOSE_METHOD ? refusal(reply).code : 0;
}

// `purpose` names the request in errors.
void require_accepted(const amqp_method_t &reply, const std::string &purpose)
{
    if (reply.id == AMQP_CHANNEL_CLOSE_METHOD || reply.id == AMQP_CONNECTION_CLOSE_METHOD)
        throw_refused(purpose, reply);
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
        const amqp_method_t reply =
            lease_queue_.empty()
                ? ask(AMQP_QUEUE_DECLARE_METHOD,
                      amqp_queue_declare_t{.queue = as_bytes(queue), .exclusive = 1, .arguments = {1, &classic}})
                : ask(AMQP_QUEUE_DELETE_METHOD, amqp_queue_delete_t{.queue = as_bytes(queue)});
        const std::uint16_t code = refusal_code(reply);
        if (code == AMQP_RESOURCE_LOCKED)
            throw_held(queue);
        if (code == AMQP_ACCESS_REFUSED)
            return go_without_lease();
        // At the limit of queues, a copy of this server would get the same answer, and both would publish.
        if (code == AMQP_PRECONDITION_FAILED)
            require_accepted(reply,
                             "the lease (allow one more queue per lane, or set the relay option \"lease\": false)");
        require_accepted(reply, "lease \"" + queue + "\"");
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
    reopen_channel(*stream_, deadline_);
    const std::string own = std::exchange(lease_queue_, {});
    for (const std::string &queue : lease_queues(target_.lease)) {
        if (queue == own || target_.lost_leases.contains(queue))
            continue;
        const std::optional<amqp_method_t> reply = look_at(queue);
        if (!reply || refusal_code(*reply) == AMQP_RESOURCE_LOCKED)
            throw LeaseHeld(queue, reply.has_value());
        if (refusal_code(*reply) == 0)
            require_accepted(*reply, "lease \"" + queue + "\"");
        else
            reopen_channel(*stream_, deadline_);
    }
}

// To tell how many messages are in a queue, the broker asks the node where it is: that of its holder. While that node
// is down it tries for a minute.
std::optional<amqp_method_t> Opening::look_at(const std::string &queue)
{
    constexpr std::chrono::seconds enough{1};
    return stream_->call(publish_channel, AMQP_QUEUE_DECLARE_METHOD,
                         amqp_queue_declare_t{.queue = as_bytes(queue), .passive = 1}, Clock::now() + enough);
}

void Opening::throw_held(const std::string &queue)
{
    reopen_channel(*stream_, deadline_);
    throw LeaseHeld(queue, look_at(queue).has_value());
}

// Passively first: that needs no permission to configure, and an exchange of another type is used as it is.
// RabbitMQ 4.2.6 and 4.3.0 do demand that permission. The first message then shows whether the exchange exists.
void Opening::check_exchange()
{
    amqp_exchange_declare_t exchange{
        .exchange = as_bytes(target_.exchange), .type = as_bytes(target_.exchange_type), .passive = 1, .durable = 1};
    const amqp_method_t reply = ask(AMQP_EXCHANGE_DECLARE_METHOD, exchange);
    exchange_unchecked_ = refusal_code(reply) == AMQP_ACCESS_REFUSED;
    if (!exchange_unchecked_ && !(refusal_code(reply) == AMQP_NOT_FOUND && target_.declare))
        return require_accepted(reply, "exchange \"" + target_.exchange + "\"");
    reopen_channel(*stream_, deadline_);
    exchange.passive = 0;
    if (!exchange_unchecked_)
        request(*stream_, AMQP_EXCHANGE_DECLARE_METHOD, exchange, deadline_,
                "to declare exchange \"" + target_.exchange + "\" of type \"" + target_.exchange_type + "\"");
}

} // namespace

OpenSession open_session(const Target &target, const Endpoint &endpoint)
{
    return Opening(target, endpoint).open();
}

void reopen_channel(FrameStream &stream, Clock::time_point deadline)
{
    stream.add_method(publish_channel, AMQP_CHANNEL_CLOSE_OK_METHOD, amqp_channel_close_ok_t{});
    request(stream, AMQP_CHANNEL_OPEN_METHOD, amqp_channel_open_t{}, deadline, "a channel");
}

void throw_refused(const std::string &purpose, const amqp_method_t &answer)
{
    const Refusal refused = refusal(answer);
    throw Refused("broker refused " + purpose + ": " + refused.text, refused.code, refused.request,
                  answer.id == AMQP_CONNECTION_CLOSE_METHOD);
}

std::string broker_text(std::uint16_t code, amqp_bytes_t text)
{
    return std::to_string(code) + " " + std::string(as_view(text));
}

} // namespace outbox::transport
