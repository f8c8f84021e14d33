#include "log/read/overtaking.hpp"

#include <gtest/gtest.h>

namespace outbox::log {
namespace {

std::uint64_t hash_of(std::uint64_t number)
{
    number = (number + 1) * 0x9e3779b97f4a7c15;
    number = (number ^ (number >> 30)) * 0xbf58476d1ce4e5b9;
    return number ^ (number >> 31);
}

EventKey event_of(std::uint64_t xid, std::uint64_t key, std::size_t bytes = 1)
{
    return {xid, hash_of(-2), hash_of(key), bytes};
}

// Transaction 10 is the window, and has the key 1.
class OvertakingTest : public testing::Test {
  protected:
    void SetUp() override { overtaking_.add_of_window(event_of(10, 1)); }

    // The snapshots of the new position, or "" without one.
    std::string decide(const char *now)
    {
        const std::optional<Position> ahead = overtaking_.decide(position_, Snapshot::parse(now));
        position_ = ahead.value_or(position_);
        return ahead && ahead->open ? ahead->done.text() + " " + ahead->open->upper.text() : "";
    }

    Overtaking overtaking_{100, 1000};
    Position position_{Snapshot::parse("10:10:"), OpenWindow{Snapshot::parse("11:11:"), {5}}};
};

TEST_F(OvertakingTest, ThePositionSeesOnlyTheTransactionsThatOvertake)
{
    overtaking_.add_later(event_of(11, 1));
    overtaking_.add_later(event_of(13, 2));
    EXPECT_EQ(decide("12:14:12"), "10:14:10,11,12 11:14:11,12");
    EXPECT_TRUE(position_.has_settled({5}, 10) && position_.has_settled({9}, 13));
    EXPECT_FALSE(position_.has_settled({6}, 10) || position_.has_settled({1}, 11));
}

TEST_F(OvertakingTest, ATransactionThatIsHeldBackHoldsItsOtherKeysToo)
{
    for (const EventKey &event : {event_of(11, 3), event_of(12, 3), event_of(12, 2), event_of(13, 2), event_of(13, 1)})
        overtaking_.add_later(event);
    EXPECT_EQ(decide("14:14:"), "");
    overtaking_.add_later(event_of(14, 3));
    EXPECT_EQ(decide("15:15:"), "");
}

TEST_F(OvertakingTest, AnEventWithoutAKeyIsOrderedWithItsWholeEntityType)
{
    overtaking_.add_later({11, hash_of(-2), std::nullopt});
    overtaking_.add_later(event_of(12, 2));
    overtaking_.add_later({13, hash_of(-3), std::nullopt});
    overtaking_.add_later({14});
    EXPECT_EQ(decide("15:15:"), "10:15:10,11,12 11:15:11,12");
}

TEST_F(OvertakingTest, BeyondALimitTheLargestTransactionIsHeldBack)
{
    overtaking_.add_later(event_of(11, 2, 900));
    for (std::uint64_t key = 100; key < 300; ++key)
        overtaking_.add_later(event_of(12, key, 0));
    overtaking_.add_later(event_of(13, 3, 200));
    overtaking_.add_later(event_of(14, 299));
    EXPECT_EQ(decide("15:15:"), "10:15:10,11,12,14 11:15:11,12,14");
}

TEST_F(OvertakingTest, NothingOvertakesTooManyTransactions)
{
    for (std::uint64_t xid = 11; xid < 11 + Overtaking::max_transactions; ++xid)
        overtaking_.add_later(event_of(xid, 1));
    overtaking_.add_later(event_of(5000, 2));
    EXPECT_EQ(decide("5001:5001:"), "");
    EXPECT_TRUE(overtaking_.has_failed());
}

TEST_F(OvertakingTest, AMillionKeysHoldBackFewOthers)
{
    for (std::uint64_t key = 0; key < 1'000'000; ++key)
        overtaking_.add_of_window(event_of(10, key));
    int held = 0;
    for (std::uint64_t xid = 11; xid < 20'011; ++xid) {
        overtaking_.add_later(event_of(xid, 1'000'000 + xid));
        held += overtaking_.decide(position_, {xid + 1, xid + 1}) ? 0 : 1;
    }
    EXPECT_LT(held, 30);
}

} // namespace
} // namespace outbox::log
