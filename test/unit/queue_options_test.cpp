#include "relay/broker/queue_options.hpp"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace outbox::relay {
namespace {

std::string declared(const std::vector<Option> &options, const RelayOptions &relay = {})
{
    return json_of(declare_options("search", relay, options));
}

OptionError error_of(const std::vector<Option> &options, const RelayOptions &relay = {},
                     const std::string &queue = "search")
{
    try {
        declare_options(queue, relay, options);
    } catch (const OptionError &error) {
        return error;
    }
    ADD_FAILURE() << "accepted";
    return {"", ""};
}

RelayOptions on(const std::string &exchange, const std::string &type)
{
    RelayOptions relay;
    relay.exchange = exchange;
    relay.exchange_type = type;
    return relay;
}

TEST(QueueOptionsTest, WithoutAnyItIsAQuorumQueueWithDeadLettersAndNothingExpires)
{
    const transport::Declarations made = declare_options("search", {}, {});
    ASSERT_EQ(made.exchanges.size(), 1U);
    EXPECT_EQ(made.exchanges[0].name, "search.dlx");
    EXPECT_EQ(made.exchanges[0].type, "fanout");
    EXPECT_EQ(json_of(made),
              "{\"search.dlq\":{\"exchange\":\"search.dlx\",\"binding_keys\":[\"\"],\"arguments\":"
              "{\"x-queue-type\":\"quorum\",\"x-delivery-limit\":2147483647}},"
              "\"search\":{\"exchange\":\"outbox\",\"binding_keys\":[\"#\"],\"arguments\":"
              "{\"x-queue-type\":\"quorum\",\"x-overflow\":\"reject-publish\","
              "\"x-dead-letter-exchange\":\"search.dlx\",\"x-dead-letter-strategy\":\"at-least-once\"}}}");
}

TEST(QueueOptionsTest, EachOptionHasItsEffect)
{
    const std::vector<Option> options{
        {"binding_keys", "array", "", {{"", "string", "issue.*", {}}, {"", "string", "order.#", {}}}},
        {"dead_letters", "boolean", "false", {}},
        {"max_length", "number", "1000", {}},
        {"message_ttl", "number", "0", {}},
        {"type", "string", "classic", {}},
    };
    EXPECT_EQ(declared(options), "{\"search\":{\"exchange\":\"outbox\",\"binding_keys\":[\"issue.*\",\"order.#\"],"
                                 "\"arguments\":{\"x-queue-type\":\"classic\",\"x-overflow\":\"reject-publish\","
                                 "\"x-max-length\":1000}}}");
    const std::string month = declared({{"dead_letter_ttl", "number", "2592000000", {}}});
    EXPECT_NE(month.find("\"x-message-ttl\":2592000000"), std::string::npos) << month;
}

TEST(QueueOptionsTest, DeadLettersAreKeptUntilConfirmedOnlyWhereTheBrokerCanDoThat)
{
    const std::string strategy = "x-dead-letter-strategy";
    EXPECT_EQ(declared({{"overflow", "string", "drop-head", {}}}).find(strategy), std::string::npos);
    EXPECT_EQ(declared({{"type", "string", "classic", {}}}).find(strategy), std::string::npos);
}

TEST(QueueOptionsTest, TheExchangeDecidesHowAQueueIsBound)
{
    const std::vector<Option> key{{"binding_keys", "string", "order.paid", {}}};
    EXPECT_NE(declared(key, on("x", "direct")).find("[\"order.paid\"]"), std::string::npos);
    EXPECT_STREQ(error_of({}, on("x", "direct")).what(),
                 "option \"binding_keys\" is required because exchange \"x\" is a direct exchange");
    EXPECT_NE(declared({}, on("", "topic")).find("\"binding_keys\":[]"), std::string::npos);
    EXPECT_STREQ(error_of(key, on("", "topic")).what(),
                 "option \"binding_keys\" cannot be used with the default exchange");
}

TEST(QueueOptionsTest, WhatTheBrokerCannotTakeIsRefused)
{
    EXPECT_EQ(
        error_of({{"message_ttl", "number", "4294967296", {}}}).hint(),
        "Use a whole number of milliseconds from 0 to 4294967295. A unit is allowed, as in \"5s\" or \"2 days\".");
    EXPECT_EQ(error_of({{"type", "string", "stream", {}}}).hint(), "Use quorum or classic.");
    EXPECT_EQ(error_of({{"overflow", "string", "reject", {}}}).hint(), "Use reject-publish or drop-head.");
    EXPECT_EQ(error_of({{"ttl", "number", "1", {}}}).hint(),
              "Known options: binding_keys, dead_letter_ttl, dead_letters, declare, delivery_limit, max_length, "
              "message_ttl, overflow, type.");
    EXPECT_NO_THROW(declare_options(std::string(251, 'q'), {}, {}));
    for (const std::string &name : {std::string(), std::string(252, 'q')})
        EXPECT_EQ(error_of({}, {}, name).hint(), "Use a name of 1 to 251 bytes.");
}

} // namespace
} // namespace outbox::relay
