// Redis Streams: pipelined XADD. hiredis parses the replies. The connection is ours, because hiredis 0.14 has no TLS.
#include "base/module.hpp"
#include "transport/fields.hpp"
#include "transport/error.hpp"
#include "transport/module_target.hpp"

#include <deque>

#include <hiredis/hiredis.h>

namespace outbox::transport {
namespace {

// Commands and replies over one connection.
class Pipeline {
  public:
    explicit Pipeline(std::unique_ptr<ByteStream> stream) : stream_(std::move(stream))
    {
        if (!reader_)
            throw std::bad_alloc();
    }

    void add(std::initializer_list<std::string_view> arguments)
    {
        for (const std::string_view argument : arguments)
            append_count(command_, '$', argument.size()).append(argument).append("\r\n");
        arguments_ += arguments.size();
    }

    void end_command()
    {
        append_count(output_, '*', std::exchange(arguments_, 0)).append(command_);
        command_.clear();
    }

    void write()
    try {
        for (std::size_t bytes = 1; bytes > 0 && unwritten() > 0; written_ += bytes)
            bytes = stream_->write(std::span(output_).subspan(written_));
        if (written_ >= unwritten())
            output_.erase(0, std::exchange(written_, 0));
    } catch (const Error &) {
        broken_ = std::current_exception(); // Redis may have replied with the reason
    }

    // The error text of the next reply, which is empty on success. nullopt: it has not arrived.
    std::optional<std::string> next_reply()
    {
        for (;;) {
            void *object = nullptr;
            if (redisReaderGetReply(reader_.get(), &object) != REDIS_OK)
                throw Error(Error::Kind::lost, std::string("invalid reply from Redis: ") + reader_->errstr);
            if (const std::unique_ptr<redisReply, void (*)(void *)> reply{static_cast<redisReply *>(object),
                                                                          freeReplyObject})
                return reply->type == REDIS_REPLY_STRING || reply->type == REDIS_REPLY_STATUS ? ""
                       : reply->type == REDIS_REPLY_ERROR && reply->len > 0 ? std::string(reply->str, reply->len)
                                                                            : "unexpected reply";
            const std::size_t bytes = stream_->read(input_);
            if (bytes == 0 && broken_)
                std::rethrow_exception(broken_);
            if (bytes == 0)
                return std::nullopt;
            if (reader_->len - reader_->pos > input_.size() ||
                redisReaderFeed(reader_.get(), input_.data(), bytes) != REDIS_OK)
                throw Error(Error::Kind::lost, "reply from Redis is too large");
        }
    }

    // Blocks until the reply.
    std::string call(std::initializer_list<std::string_view> arguments, Clock::time_point deadline)
    {
        add(arguments);
        end_command();
        for (;; stream_->wait(unwritten() > 0, deadline)) {
            write();
            if (const auto error = next_reply())
                return *error;
        }
    }

    std::size_t unwritten() const { return output_.size() - written_; }
    int socket() const { return stream_->socket(); }

  private:
    static std::string &append_count(std::string &out, char kind, std::size_t count)
    {
        std::array<char, 24> line{kind};
        char *end = std::copy_n("\r\n", 2, std::to_chars(&line[1], &line[21], count).ptr);
        return out.append(line.data(), static_cast<std::size_t>(end - line.data()));
    }

    std::unique_ptr<ByteStream> stream_;
    std::unique_ptr<redisReader, decltype(&redisReaderFree)> reader_{redisReaderCreate(), redisReaderFree};
    std::array<char, 16384> input_{};
    std::string command_;
    std::size_t arguments_ = 0;
    std::string output_;
    std::size_t written_ = 0;
    std::exception_ptr broken_;
};

// Other errors, such as OOM, READONLY and LOADING, concern the server. They end the connection and use no attempt.
Outcome outcome_of(Token token, const std::string &error)
{
    if (error.empty())
        return {Outcome::Kind::confirmed, token};
    const std::string problem = "Redis refused XADD: " + error;
    if (error.starts_with("NOPERM"))
        return {Outcome::Kind::denied, token, problem,
                "Allow the Redis user +xadd on this stream. Its events are parked until then."};
    if (error.starts_with("WRONGTYPE"))
        return {Outcome::Kind::denied, token, problem, "Delete the key, or change the relay's routing_key."};
    if (error.starts_with("ERR Protocol error: invalid bulk length"))
        return {Outcome::Kind::unfit, token, problem, "Raise proto-max-bulk-len in Redis."};
    throw Error(Error::Kind::closed, problem + (error.starts_with("MOVED") ? " (Redis Cluster is not supported)" : ""));
}

class RedisPublisher final : public Publisher {
  public:
    RedisPublisher(const ModuleTarget &target, Clock::time_point deadline)
        : target_(target), max_length_(target_.options["max_length"]),
          pipeline_(target.open(target.endpoint, target.tls, deadline))
    {
        std::string error = target.user.empty() ? "" : pipeline_.call({"AUTH", target.user, target.password}, deadline);
        if (!error.empty()) // "unknown command" would quote the password
            throw Error(Error::Kind::login, "Redis refused the login: " + error.substr(0, error.find_first_of("'`")));
        const std::string &database = target_.options["database"];
        const bool selects = !database.empty() && database != "0";
        error = selects ? pipeline_.call({"SELECT", database}, deadline) : pipeline_.call({"PING"}, deadline);
        if (error.starts_with("NOAUTH"))
            throw Error(Error::Kind::login, "Redis requires a login, but the foreign server has no user mapping");
        if (!error.empty() && (selects || !error.starts_with("NOPERM")))
            throw Error(Error::Kind::closed, "Redis refused the connection: " + error);
    }

    std::string unfit_reason(const Message &message) const override
    {
        return message.routing_key.empty() ? "its routing key, which names the stream, is empty"
                                           : target_.size_problem(message);
    }
    bool suspects(const Message &, bool) const override { return false; }
    bool ready() override { return pipeline_.unwritten() < burst_bytes; }

    void publish(const Message &message, Token token) override
    {
        pipeline_.add({"XADD", message.routing_key});
        if (!max_length_.empty())
            pipeline_.add({"MAXLEN", "~", max_length_});
        pipeline_.add({"*", "body", message.body});
        if (message.key)
            pipeline_.add({"key", *message.key});
        for_each_field(message, [&](std::string_view name, std::string_view value) { pipeline_.add({name, value}); });
        send(token);
    }

    void advance(const Sink &sink) override
    {
        const auto now = Clock::now();
        while (const auto error = pipeline_.next_reply()) {
            if (awaited_.empty())
                throw Error(Error::Kind::lost, "unexpected reply from Redis");
            if (awaited_.front())
                sink(outcome_of(*awaited_.front(), *error));
            awaited_.pop_front();
            silent_since_ = now;
        }
        if (!awaited_.empty() && now - silent_since_ > target_.confirm_timeout)
            throw Error(Error::Kind::lost, "Redis did not reply within confirm_timeout");
        if (awaited_.empty() && now - silent_since_ > target_.heartbeat) {
            pipeline_.add({"PING"});
            send(std::nullopt);
        }
        flush();
    }

    void flush() override { pipeline_.write(); }
    void close(std::chrono::milliseconds) noexcept override {}
    int socket() const override { return pipeline_.socket(); }
    bool wants_write() const override { return pipeline_.unwritten() > 0; }
    const Status &status() const override { return status_; }

  private:
    static constexpr std::size_t burst_bytes = 65536;

    void send(std::optional<Token> token)
    {
        pipeline_.end_command();
        if (awaited_.empty())
            silent_since_ = Clock::now();
        awaited_.push_back(token);
        if (!ready())
            flush();
    }

    ModuleTarget target_;
    std::string max_length_;
    Pipeline pipeline_;
    std::deque<std::optional<Token>> awaited_; // nullopt: a heartbeat
    Clock::time_point silent_since_ = Clock::now();
    Status status_;
};

} // namespace

OUTBOX_MODULE_EXPORT Publisher *OUTBOX_MODULE_ENTRY(const ModuleTarget &target)
{
    return new RedisPublisher(target, Clock::now() + target.connect_timeout);
}

} // namespace outbox::transport
