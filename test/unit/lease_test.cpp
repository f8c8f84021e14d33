#include "publisher_fixture.hpp"

#include "transport/amqp/lost_leases.hpp"
#include "transport/amqp/lease.hpp"

#include <optional>

namespace outbox::test {
namespace {

using relay::LostLeases;
using transport::Lease;
using transport::LeaseHeld;

class LeaseTest : public PublisherTest {
  protected:
    static transport::Target leased_target(const FakeBroker &broker)
    {
        transport::Target made = target(broker);
        made.lease = "the lease";
        return made;
    }

    // Connects and expects that somebody else has the lease.
    static LeaseHeld held(const transport::Target &to)
    {
        try {
            const AmqpPublisher publisher(to);
        } catch (const LeaseHeld &error) {
            return error;
        }
        ADD_FAILURE() << "connected";
        return {"", false};
    }
};

// The broker's side of a client that asks for a lease; returns what it said.
std::string hear_request(Peer &peer)
{
    peer.start();
    peer.tune();
    peer.open();
    return peer.expect(method::queue_declare);
}

void give_queue(Peer &peer, std::uint16_t channel = 1)
{
    peer.send_method(channel, method::queue_declare_ok, Writer().short_string("the lease").u32(0).u32(0).bytes());
}

void reopen_channel(Peer &peer)
{
    peer.expect(method::channel_close_ok);
    peer.expect(method::channel_open);
    peer.send_method(1, method::channel_open_ok, Writer().long_string("").bytes());
}

void finish_handshake(Peer &peer)
{
    peer.expect(method::exchange_declare);
    peer.send_method(1, method::exchange_declare_ok);
    peer.confirm();
}

// The name of each queue that the client makes sure nobody has.
std::vector<std::string> give_others(Peer &peer, int count)
{
    std::vector<std::string> asked;
    for (int i = 0; i < count; ++i) {
        asked.push_back(peer.expect(method::queue_delete));
        peer.send_method(1, method::queue_delete_ok, Writer().u32(0).bytes());
    }
    return asked;
}

std::string declaration(std::string_view queue)
{
    constexpr std::uint8_t exclusive_bit = 4;
    const std::string classic = Writer().short_string("x-queue-type").u8('S').long_string("classic").bytes();
    return Writer().u16(0).short_string(queue).u8(exclusive_bit).long_string(classic).bytes();
}

std::string deletion(std::string_view queue)
{
    return Writer().u16(0).short_string(queue).u8(0).bytes();
}

void refuse_as_locked(Peer &peer)
{
    peer.close_channel(405, "RESOURCE_LOCKED - cannot obtain exclusive access to locked queue");
}

// Up to the question whether the holder answers.
void refuse_and_be_asked(Peer &peer)
{
    refuse_as_locked(peer);
    reopen_channel(peer);
    peer.expect(method::queue_declare);
}

TEST_F(LeaseTest, ItIsAnExclusiveQueueTakenBeforeAnythingElse)
{
    std::string asked;
    std::vector<std::string> others;
    FakeBroker broker([&](Peer &peer) {
        asked = hear_request(peer);
        give_queue(peer);
        others = give_others(peer, 2);
        finish_handshake(peer);
        peer.wait_for_hangup();
    });
    EXPECT_EQ(AmqpPublisher(leased_target(broker)).lease(), Lease::held);
    ASSERT_EQ(broker.finish(), "");
    EXPECT_EQ(asked, declaration("the lease"));
    EXPECT_EQ(others, (std::vector{deletion("the lease-2"), deletion("the lease-3")}));
}

TEST_F(LeaseTest, WhatTheBrokerTakesAwayEndsTheConnection)
{
    constexpr std::uint16_t watch_channel = 2;
    FakeBroker broker([&](Peer &peer) {
        hear_request(peer);
        give_queue(peer);
        give_others(peer, 2);
        finish_handshake(peer);
        peer.expect(method::channel_open);
        peer.send_method(watch_channel, method::channel_open_ok, Writer().long_string("").bytes());
        peer.expect(method::queue_declare);
        give_queue(peer, watch_channel);
        peer.expect(method::queue_declare);
        peer.send_method(watch_channel, method::channel_close,
                         Writer().u16(404).short_string("NOT_FOUND").u32(0).bytes());
        peer.wait_for_hangup();
    });
    AmqpPublisher publisher(leased_target(broker));
    const auto error = drive_until_error(publisher);
    ASSERT_NE(error, nullptr);
    EXPECT_STREQ(error->what(), "the broker has taken this connection's lease away: 404 NOT_FOUND");
}

TEST_F(LeaseTest, AHolderThatTheBrokerReachesAnswers)
{
    FakeBroker broker([](Peer &peer) {
        hear_request(peer);
        refuse_and_be_asked(peer);
        refuse_as_locked(peer);
        peer.wait_for_hangup();
    });
    const LeaseHeld error = held(leased_target(broker));
    EXPECT_STREQ(error.what(), "another connection holds queue \"the lease\"");
    EXPECT_TRUE(error.answers());
}

TEST_F(LeaseTest, AHolderWhoseNodeIsDownDoesNotAnswer)
{
    FakeBroker broker([](Peer &peer) {
        hear_request(peer);
        refuse_and_be_asked(peer);
        peer.wait_for_hangup();
    });
    const LeaseHeld error = held(leased_target(broker));
    EXPECT_EQ(error.queue(), "the lease");
    EXPECT_FALSE(error.answers());
}

TEST_F(LeaseTest, AQueueThatIsLostIsPassedOver)
{
    std::string asked;
    std::vector<std::string> others;
    FakeBroker broker([&](Peer &peer) {
        asked = hear_request(peer);
        give_queue(peer);
        others = give_others(peer, 1);
        finish_handshake(peer);
        peer.wait_for_hangup();
    });
    transport::Target to = leased_target(broker);
    to.lost_leases = {"the lease"};
    EXPECT_EQ(AmqpPublisher(to).lease(), Lease::held);
    ASSERT_EQ(broker.finish(), "");
    EXPECT_EQ(asked, declaration("the lease-2"));
    EXPECT_EQ(others, (std::vector{deletion("the lease-3")}));
}

TEST_F(LeaseTest, WhoeverHasOneOfItsQueuesHasIt)
{
    FakeBroker broker([](Peer &peer) {
        hear_request(peer);
        give_queue(peer);
        peer.expect(method::queue_delete);
        refuse_and_be_asked(peer);
        refuse_as_locked(peer);
        peer.wait_for_hangup();
    });
    const LeaseHeld error = held(leased_target(broker));
    EXPECT_EQ(error.queue(), "the lease-2");
    EXPECT_TRUE(error.answers());
}

TEST_F(LeaseTest, AUserThatMayNotDeclareQueuesGoesOnWithout)
{
    FakeBroker broker([](Peer &peer) {
        hear_request(peer);
        peer.close_channel(403, "ACCESS_REFUSED - access to queue 'the lease' refused");
        reopen_channel(peer);
        for (const std::uint16_t code : {404, 403, 404}) { // it asks whether another connection holds a name
            peer.expect(method::queue_declare);
            peer.close_channel(code, "no");
            reopen_channel(peer);
        }
        finish_handshake(peer);
        peer.wait_for_hangup();
    });
    EXPECT_EQ(AmqpPublisher(leased_target(broker)).lease(), Lease::not_permitted);
    EXPECT_EQ(broker.finish(), "");
}

TEST(LostLeasesTest, AQueueIsLostWhenItWasSilentForLongEnough)
{
    LostLeases leases;
    const LostLeases::Clock::time_point start{};
    EXPECT_FALSE(leases.silent("a", 30s, start));
    EXPECT_FALSE(leases.silent("a", 30s, start + 29s));
    EXPECT_TRUE(leases.lost().empty());
    EXPECT_TRUE(leases.silent("a", 30s, start + 30s));
    EXPECT_EQ(leases.lost(), std::set<std::string>{"a"});
    EXPECT_TRUE(leases.silent("b", 0s, start + 31s));
    EXPECT_FALSE(leases.silent("b", 0s, start + 32s)) << "nothing new: not worth another try at once";

    leases.rest();
    EXPECT_TRUE(leases.lost().empty());
    EXPECT_TRUE(leases.silent("a", 30s, start + 40s)) << "it has been silent all the time";
}

TEST(LostLeasesTest, AnAnswerBeginsTheWaitAnew)
{
    LostLeases leases;
    const LostLeases::Clock::time_point start{};
    EXPECT_FALSE(leases.silent("a", 30s, start));
    leases.answered("a");
    EXPECT_FALSE(leases.silent("a", 30s, start + 40s));
    EXPECT_FALSE(leases.silent("a", 30s, start + 1h)) << "nor does one count that was heard long ago";
}

} // namespace
} // namespace outbox::test
