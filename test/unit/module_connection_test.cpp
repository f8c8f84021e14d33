// ModuleConnection over a client whose broker hangs up on every message.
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

struct HangingUpClient : transport::Publisher {
    std::string unfit_reason(const Message &) const override { return {}; }
    bool suspects(const Message &, bool) const override { return false; }
    bool ready() override { return true; }
    void publish(const Message &, transport::Token) override {}
    void flush() override {}
    void advance(const Sink &) override { throw transport::Error(transport::Error::Kind::hung_up, "hung up"); }
    void close(std::chrono::milliseconds) noexcept override {}
    int socket() const override { return -1; }
    bool wants_write() const override { return false; }
    const transport::Status &status() const override { return open; }

    transport::Status open;
    std::shared_ptr<int> life = std::make_shared<int>();
};

TEST(ModuleConnectionTest, TheClientIsGoneBeforeTheOutcomeFreesItsMessage)
{
    const Message message{.message_id = "large", .body = std::string(100'000, 'x')};
    Blame blame;
    int outcomes = 0;
    for (int connections = 0; connections < 3; ++connections) {
        auto client = std::make_unique<HangingUpClient>();
        const std::weak_ptr<int> life = client->life;
        ModuleConnection connection(std::move(client), blame);
        connection.publish(message, 1);
        const auto take = [&](const transport::Outcome &outcome) {
            ++outcomes;
            EXPECT_EQ(outcome.kind, transport::Outcome::Kind::unfit);
            EXPECT_TRUE(life.expired());
        };
        EXPECT_THROW(connection.advance(take), transport::Error);
    }
    EXPECT_EQ(outcomes, 1);
}

} // namespace
} // namespace outbox::relay
