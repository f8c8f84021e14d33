// ModuleConnection over a client that fails on every message.
#include "relay/broker/module_connection.hpp"

#include <gtest/gtest.h>

#include <map>

// The real notes need a server.
namespace outbox::worker::notes {

namespace {
std::map<std::string, std::uint64_t, std::less<>> kept;
}

std::optional<std::uint64_t> find(std::string_view topic)
{
    const auto note = kept.find(topic);
    return note == kept.end() ? std::nullopt : std::optional(note->second);
}

bool add(std::string_view topic, Duration, std::uint64_t value)
{
    const bool is_new = find(topic) != value;
    kept[std::string(topic)] = value;
    return is_new;
}

bool remove(std::string_view topic)
{
    return kept.erase(std::string(topic)) > 0;
}

} // namespace outbox::worker::notes

namespace outbox::relay {
namespace {

using transport::Message;
using transport::remote::SenderError;

struct FailingClient : transport::Publisher {
    explicit FailingClient(std::exception_ptr error)
        : error(std::move(error)) {} // NOLINT(bugprone-throw-keyword-missing)
    bool ready() override { return true; }
    void publish(const Message &, transport::Token) override {}
    void flush() override {}
    void advance(const Sink &) override { std::rethrow_exception(error); }
    int socket() const override { return -1; }
    bool wants_write() const override { return false; }
    const transport::Status &status() const override { return open; }

    std::exception_ptr error;
    transport::Status open;
};

// After how many connections a message of this size is dead. 0: not within five.
int connections_until_dead(std::size_t size, const auto &error)
{
    worker::notes::kept.clear();
    const Message message{.message_id = "1", .body = std::string(size, 'x')};
    Blame blame;
    for (int connections = 1; connections <= 5; ++connections) {
        ModuleConnection connection(std::make_unique<FailingClient>(std::make_exception_ptr(error)),
                                    protocol_named("redis"), size, blame);
        connection.publish(message, 1);
        bool is_dead = false;
        EXPECT_THROW(connection.advance([&](const transport::Outcome &outcome) {
            is_dead = outcome.kind == transport::Outcome::Kind::unfit;
        }),
                     transport::Error);
        if (is_dead)
            return connections;
    }
    return 0;
}

TEST(ModuleConnectionTest, ABrokerThatHangsUpBlamesOnlyALargeMessage)
{
    const transport::Error hung_up(transport::Error::Kind::hung_up, "hung up");
    EXPECT_EQ(connections_until_dead(100'000, hung_up), 3);
    EXPECT_EQ(connections_until_dead(10, hung_up), 0);
    EXPECT_EQ(connections_until_dead(100'000, transport::Error(transport::Error::Kind::lost, "lost")), 0);
}

TEST(ModuleConnectionTest, AFailingSenderBlamesAMessageOfAnySize)
{
    EXPECT_EQ(connections_until_dead(10, SenderError("crashed", "", SenderError::Cause::fault)), 3);
}

TEST(ModuleConnectionTest, AKilledSenderBlamesOnlyALargeMessage)
{
    const SenderError killed("killed", "", SenderError::Cause::killed);
    EXPECT_EQ(connections_until_dead(100'000, killed), 0);
    EXPECT_EQ(connections_until_dead(2'000'000, killed), 3);
}

TEST(ModuleConnectionTest, MessagesGoAloneOnlyAfterASecondFailureOverThem)
{
    const auto crash = std::make_exception_ptr(SenderError("crashed", "", SenderError::Cause::fault));
    const Message message;
    Blame blame;
    for (const bool goes_alone : {false, false, true}) {
        ModuleConnection connection(std::make_unique<FailingClient>(crash), protocol_named("redis"), 1, blame);
        EXPECT_EQ(connection.suspects(message, true), goes_alone);
        connection.publish(message, 1);
        connection.publish(message, 2);
        EXPECT_THROW(connection.advance({}), SenderError);
    }
}

} // namespace
} // namespace outbox::relay
