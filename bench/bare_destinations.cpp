// Sends one message repeatedly with librdkafka or hiredis, and prints the seconds that this took.
//   bare_destinations kafka|redis PORT COUNT WINDOW TOPIC BODY [NAME VALUE]...
#include "transport/kafka/kafka_properties.hpp"

#include <iostream>

#include <hiredis/hiredis.h>
#include <librdkafka/rdkafka.h>

namespace {

using namespace outbox::transport;

struct Load {
    std::uint16_t port;
    int count;
    int window;
    const char *topic;
    std::string body;
    std::span<char *> fields;
};

void require(bool condition)
{
    if (!condition)
        throw std::runtime_error("the broker refused a request");
}

// Both return the time at which the connection was ready.
Clock::time_point to_kafka(Load &load)
{
    ModuleTarget target{};
    target.endpoints = {{"127.0.0.1", load.port}};
    target.confirm_timeout = std::chrono::minutes(1);
    target.max_message_size = 1 << 24;
    rd_kafka_conf_t *config = rd_kafka_conf_new();
    for (const auto &[name, value] : kafka_properties(target))
        require(rd_kafka_conf_set(config, name.c_str(), value.c_str(), nullptr, 0) == RD_KAFKA_CONF_OK);
    static int confirmed = 0;
    rd_kafka_conf_set_dr_msg_cb(config, [](rd_kafka_t *, const rd_kafka_message_t *report, void *) {
        require(report->err == 0);
        ++confirmed;
    });
    rd_kafka_t *producer = rd_kafka_new(RD_KAFKA_PRODUCER, config, nullptr, 0);
    Clock::time_point started;
    for (int sent = 0; sent <= load.count; ++sent) {
        rd_kafka_headers_t *headers = rd_kafka_headers_new(load.fields.size() / 2);
        for (std::size_t i = 0; i < load.fields.size(); i += 2)
            rd_kafka_header_add(headers, load.fields[i], -1, load.fields[i + 1], -1);
        const std::string key = std::to_string(sent);
        require(rd_kafka_producev(producer, RD_KAFKA_V_TOPIC(load.topic), RD_KAFKA_V_KEY(key.data(), key.size()),
                                  RD_KAFKA_V_VALUE(load.body.data(), load.body.size()), RD_KAFKA_V_HEADERS(headers),
                                  RD_KAFKA_V_END) == 0);
        while (sent + 1 - confirmed >= (sent % load.count == 0 ? 1 : load.window))
            rd_kafka_poll(producer, 100);
        started = sent == 0 ? Clock::now() : started;
    }
    rd_kafka_destroy(producer);
    return started;
}

Clock::time_point to_redis(const Load &load)
{
    redisContext *redis = redisConnect("127.0.0.1", load.port);
    std::vector<const char *> command{"XADD", load.topic, "MAXLEN", "~", "10000", "*", "body", load.body.c_str()};
    command.insert(command.end(), load.fields.begin(), load.fields.end());
    const auto started = Clock::now();
    for (int sent = 1, confirmed = 0; sent <= load.count; ++sent) {
        redisAppendCommandArgv(redis, static_cast<int>(command.size()), command.data(), nullptr);
        if (sent % 64 == 0)
            require(redisBufferWrite(redis, nullptr) == REDIS_OK);
        for (; sent - confirmed >= (sent == load.count ? 1 : load.window); ++confirmed) {
            void *reply = nullptr;
            require(redisGetReply(redis, &reply) == REDIS_OK &&
                    static_cast<redisReply *>(reply)->type == REDIS_REPLY_STRING);
            freeReplyObject(reply);
        }
    }
    redisFree(redis);
    return started;
}

} // namespace

int main(int count, char **arguments)
try {
    if (count < 7 || count % 2 == 0)
        throw std::invalid_argument("wrong number of arguments");
    Load load{static_cast<std::uint16_t>(std::stoi(arguments[2])),
              std::stoi(arguments[3]),
              std::stoi(arguments[4]),
              arguments[5],
              arguments[6],
              {arguments + 7, arguments + count}};
    const auto started = arguments[1] == std::string_view("kafka") ? to_kafka(load) : to_redis(load);
    std::cout << std::chrono::duration<double>(Clock::now() - started).count() << '\n';
} catch (const std::exception &error) {
    std::cerr << error.what() << '\n';
    return 1;
}
