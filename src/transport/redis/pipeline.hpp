// Commands and replies over one connection to Redis. hiredis parses the replies. The connection is ours, because
// hiredis 0.14 has no TLS.
#pragma once

#include "base/text_writer.hpp"
#include "transport/byte_stream.hpp"
#include "transport/error.hpp"
#include "transport/peer_text.hpp"
#include "transport/publisher.hpp"

#include <hiredis/hiredis.h>

namespace outbox::transport {

// The text of an error reply, or else empty. "unknown command" quotes the arguments, which hold a message or a
// password.
inline std::string error_of(const redisReply &reply)
{
    if (reply.type != REDIS_REPLY_ERROR)
        return {};
    return without_quotations(
        {reply.str, static_cast<std::size_t>(reply.len)},
        {"XADD", "xadd", "MULTI", "multi", "EXEC", "exec", "SELECT", "select", "AUTH", "maxmemory"});
}

using Command = std::vector<std::string_view>;

class Pipeline {
  public:
    using Reply = std::unique_ptr<redisReply, void (*)(void *)>;

    explicit Pipeline(std::unique_ptr<ByteStream> stream) : stream_(std::move(stream))
    {
        if (!reader_)
            throw std::bad_alloc();
    }

    // Adds a command of `count` arguments. for_each_argument(add) calls add(text) for each.
    template <typename F>
    void add(std::size_t count, F &&for_each_argument)
    {
        TextWriter writer(output_);
        put_count(writer, "*", count);
        for_each_argument([&writer](std::string_view argument) {
            put_count(writer, "$", argument.size());
            writer.put(argument);
            writer.put("\r\n");
        });
        writer.flush();
    }

    void add(const Command &arguments)
    {
        add(arguments.size(), [&](const auto &add_argument) { std::ranges::for_each(arguments, add_argument); });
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

    // Null: it has not arrived.
    Reply next_reply()
    {
        for (;;) {
            void *object = nullptr;
            if (redisReaderGetReply(reader_.get(), &object) != REDIS_OK)
                throw Error(Error::Kind::lost, std::string("invalid reply from Redis: ") + reader_->errstr);
            if (object != nullptr)
                reply_bytes_ = reader_->len - reader_->pos;
            if (object != nullptr || !read())
                return {static_cast<redisReply *>(object), freeReplyObject};
        }
    }

    // Blocks until the reply.
    Reply call(const Command &arguments, Clock::time_point deadline)
    {
        add(arguments);
        for (;; stream_->wait(unwritten() > 0, deadline)) {
            write();
            if (Reply reply = next_reply())
                return reply;
        }
    }

    std::size_t unwritten() const { return output_.size() - written_; }
    int socket() const { return stream_->socket(); }

  private:
    // The largest is that to EXEC, with an ID or an error for each of up to 2,000 commands.
    static constexpr std::size_t max_reply_size = std::size_t{512} << 10;

    // False: nothing has arrived.
    bool read()
    {
        const std::size_t bytes = stream_->read(input_);
        if (bytes == 0 && broken_)
            std::rethrow_exception(broken_);
        reply_bytes_ += bytes;
        if (reply_bytes_ > max_reply_size || redisReaderFeed(reader_.get(), input_.data(), bytes) != REDIS_OK)
            throw Error(Error::Kind::lost, "reply from Redis is too large");
        return bytes > 0;
    }

    static void put_count(TextWriter &writer, std::string_view kind, std::size_t count)
    {
        writer.put(kind);
        writer.put_number(count);
        writer.put("\r\n");
    }

    std::unique_ptr<ByteStream> stream_;
    std::unique_ptr<redisReader, decltype(&redisReaderFree)> reader_{redisReaderCreate(), redisReaderFree};
    std::array<char, 16384> input_{};
    std::size_t reply_bytes_ = 0; // of the incomplete reply. hiredis keeps the elements that it has parsed
    std::string output_;
    std::size_t written_ = 0;
    std::exception_ptr broken_;
};

} // namespace outbox::transport
