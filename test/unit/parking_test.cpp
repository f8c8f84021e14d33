#include "relay/flow/parking.hpp"

#include <gtest/gtest.h>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using log::EventId;
using Ids = std::vector<std::int64_t>;

constexpr OrderingKey unordered = std::nullopt;
constexpr OrderingKey key_a = 1;
constexpr OrderingKey key_b = 2;

class ParkingTest : public testing::Test {
  protected:
    static Parking::Event event(std::int64_t id, OrderingKey key = unordered, std::string_view route = "r")
    {
        return {.id = {id}, .key = key, .routing_key = route};
    }

    Ids due(std::size_t most = 1'000)
    {
        Ids ids;
        for (const EventId id : parking_.due(most, now_))
            ids.push_back(id.value);
        return ids;
    }

    // How long until something is due.
    std::chrono::seconds wait() const
    {
        return std::chrono::ceil<std::chrono::seconds>(*parking_.next_due(now_) - now_);
    }

    ParkingRules rules_;
    ParkedChanges changes_;
    Parking parking_{rules_, changes_};
    WallTime now_{1'000'000s};
};

TEST_F(ParkingTest, ARefusedEventWaitsASecondAndTwiceAsLongEachTimeUpToFiveMinutes)
{
    parking_.refused(event(1), "nack", now_);
    for (const auto expected : {1s, 2s, 4s, 8s, 16s, 32s, 64s, 128s, 256s, 300s, 300s}) {
        EXPECT_EQ(due(), Ids());
        EXPECT_EQ(wait(), expected);
        now_ += expected;
        EXPECT_EQ(due(), Ids({1}));
        parking_.refused(event(1), "nack", now_);
    }
}

TEST_F(ParkingTest, AClockThatIsSetBackMakesNobodyWaitForIt)
{
    parking_.refused(event(1), "nack", now_);
    now_ -= 3600s;
    parking_.refused(event(2), "nack", now_);
    EXPECT_EQ(wait(), 0s);
    EXPECT_EQ(due(), Ids({1}));
    EXPECT_EQ(wait(), 1s);
}

TEST_F(ParkingTest, AProbeWaitsASecondAndTwiceAsLongEachTimeUpToAMinute)
{
    parking_.returned(event(1), "no queue", now_);
    for (const auto expected : {1s, 2s, 4s, 8s, 16s, 32s, 60s, 60s}) {
        EXPECT_EQ(wait(), expected);
        now_ += expected;
        EXPECT_EQ(due(), Ids({1}));
        parking_.returned(event(1), "no queue", now_);
    }
}

TEST_F(ParkingTest, WhatComesBackWithTheFirstOfItsRoutingKeyMakesTheWaitNoLonger)
{
    for (const std::int64_t id : {1, 2, 3})
        parking_.returned(event(id), "no queue", now_);
    EXPECT_EQ(wait(), 1s);
    now_ += 1s;
    EXPECT_EQ(due().size(), 1U) << "one is tried";
}

TEST_F(ParkingTest, TheHeadsOfARoutingKeyTakeTurnsAsItsProbe)
{
    for (const std::int64_t id : {1, 2, 3})
        parking_.returned(event(id), "no queue", now_);
    for (const std::int64_t expected : {1, 2, 3, 1}) {
        now_ += 60s;
        EXPECT_EQ(due(), Ids({expected}));
        EXPECT_FALSE(parking_.holds_route({expected}, "r")) << "the probe is sent";
        EXPECT_TRUE(parking_.holds_route({4}, "r"));
        parking_.returned(event(expected), "no queue", now_);
    }
}

TEST_F(ParkingTest, WhenAProbeGetsThroughAllHeadsOfItsRoutingKeyAreDue)
{
    parking_.returned(event(1, key_a), "no queue", now_);
    parking_.put_behind(event(2, key_a, "other"), now_);
    parking_.put_behind(event(3, key_b), now_);
    parking_.put_behind(event(4), now_);
    parking_.returned(event(5, unordered, "another"), "no queue", now_);
    now_ += 1s;
    ASSERT_EQ(due(1), Ids({1}));
    parking_.delivered(event(1, key_a), now_);
    EXPECT_EQ(due(3), Ids({2, 3, 4})) << "and the next of the probe's key";
    EXPECT_FALSE(parking_.holds_route({9}, "r"));
    EXPECT_TRUE(parking_.holds_route({9}, "another"));
}

TEST_F(ParkingTest, UnderAnotherRoutingKeyTheyAreOutTogetherOrWaitForThatOne)
{
    for (int id = 1; id <= 5; ++id)
        parking_.returned(event(id), "no queue", now_);
    now_ += 1s;
    ASSERT_EQ(due(), Ids({1}));
    Parking::Event renamed = event(1);
    renamed.routing_key = "corrected";
    parking_.returned(renamed, "no queue", now_);
    EXPECT_EQ(parking_.held_routes(9).size(), 2);

    ASSERT_EQ(due(), Ids({2}));
    renamed = event(2);
    renamed.routing_key = "corrected";
    parking_.delivered(renamed, now_);
    EXPECT_TRUE(parking_.held_routes(9).empty());
    EXPECT_EQ(due(), Ids({1, 3, 4, 5}));
}

TEST_F(ParkingTest, BehindADeliveryThoseOfItsKeyAreLoadedTogetherAndBehindARefusalOneByOne)
{
    parking_.refused(event(1, key_a), "nack", now_);
    for (const std::int64_t id : {2, 3, 4, 5})
        parking_.put_behind(event(id, key_a), now_);
    now_ += 1s;
    EXPECT_EQ(due(), Ids({1})) << "nobody knows whether it gets through";
    parking_.delivered(event(1, key_a), now_);
    EXPECT_EQ(due(3), Ids({2, 3, 4}));
    EXPECT_TRUE(parking_.holds_key(key_a)) << "5 is not loaded";
    parking_.refused(event(2, key_a), "nack", now_);
    parking_.unload({3}, now_);
    parking_.unload({4}, now_);
    now_ += 1s;
    EXPECT_EQ(due(), Ids({2}));
}

TEST_F(ParkingTest, AKeyThatIsLoadedWholeHoldsNobody)
{
    parking_.refused(event(1, key_a), "nack", now_);
    EXPECT_TRUE(parking_.holds_key(key_a));
    EXPECT_FALSE(parking_.holds_key(key_b));
    EXPECT_FALSE(parking_.holds_key(unordered));
    now_ += 1s;
    due();
    EXPECT_FALSE(parking_.holds_key(key_a));
}

TEST_F(ParkingTest, OnlyRefusalsAreAttempts)
{
    rules_.max_attempts = 2;
    parking_ = Parking(rules_, changes_);
    for (int i = 0; i < 5; ++i)
        EXPECT_EQ(parking_.returned(event(1), "no queue", now_), Parking::Fate::parked);
    EXPECT_EQ(parking_.refused(event(1), "nack", now_), Parking::Fate::parked);
    EXPECT_EQ(parking_.refused(event(1), "nack", now_), Parking::Fate::dead);
    EXPECT_TRUE(parking_.empty());
    EXPECT_TRUE(changes_.added().at({1}).dead);
    EXPECT_FALSE(changes_.added().at({1}).blocking);
}

TEST_F(ParkingTest, ADeadOneThatBlocksKeepsItsKeyWaitingAndAnUnorderedOneNobody)
{
    rules_.dead_blocks = true;
    parking_ = Parking(rules_, changes_);
    parking_.unfit(event(1, key_a), "too large", now_);
    parking_.unfit(event(2), "too large", now_);
    parking_.put_behind(event(3, key_a), now_);
    now_ += 24h;
    EXPECT_EQ(due(), Ids());
    EXPECT_TRUE(parking_.holds_key(key_a));
    EXPECT_TRUE(changes_.added().at({1}).blocking);
    EXPECT_FALSE(changes_.added().at({2}).blocking);
    parking_.forget({1}, now_);
    EXPECT_EQ(due(), Ids({3}));
}

TEST_F(ParkingTest, WhatIsUnroutableForTooLongIsDeadAndWhatOnlyWaitedIsNot)
{
    parking_.returned(event(1, key_a, "r"), "no queue", now_);
    parking_.put_behind(event(2, key_a, "other"), now_);
    now_ += rules_.unroutable_ttl - 1s;
    EXPECT_EQ(parking_.expire(now_), 0U);
    now_ += 1s;
    EXPECT_EQ(parking_.expire(now_), 1U);
    EXPECT_TRUE(changes_.added().at({1}).dead);
    EXPECT_EQ(due(), Ids({2}));
    EXPECT_EQ(parking_.returned(event(2, key_a, "other"), "no queue", now_), Parking::Fate::dead)
        << "its wait has counted";
}

TEST_F(ParkingTest, TheUnroutableEventsOfAKeyExpireTogether)
{
    parking_.returned(event(1, key_a, "created"), "no topic", now_);
    for (std::int64_t id = 2; id <= 11; ++id)
        parking_.put_behind(event(id, key_a, "updated"), now_);
    parking_.put_behind(event(12, key_a, "deleted"), now_);
    now_ += rules_.unroutable_ttl;
    parking_.returned(event(13, key_b, "updated"), "no topic", now_);
    EXPECT_EQ(parking_.expire(now_), 11U);
    EXPECT_EQ(due(), Ids({12}));
}

TEST_F(ParkingTest, TheWaitForAFullQueueKillsNoEventWhenThatQueueIsDeleted)
{
    // A new session does not know that the queue was full.
    for (std::int64_t id = 1; id <= 4; ++id)
        parking_.put_behind(event(id, id % 2 == 1 ? key_a : key_b), now_);
    now_ += 2 * rules_.unroutable_ttl;
    ASSERT_EQ(due(1), Ids({1}));
    EXPECT_EQ(parking_.returned(event(1, key_a), "no queue", now_), Parking::Fate::parked);
    EXPECT_EQ(due(), Ids());
    EXPECT_EQ(parking_.expire(now_ + rules_.unroutable_ttl - 1s), 0U);
    EXPECT_EQ(parking_.expire(now_ + rules_.unroutable_ttl), 4U);
}

TEST_F(ParkingTest, ThoseThatWereOvertakenComeLate)
{
    parking_.refused(event(1, key_a), "nack", now_);
    parking_.put_behind(event(3, key_a), now_);
    parking_.overtaken(key_a, {2});
    EXPECT_TRUE(parking_.late({1}));
    EXPECT_FALSE(parking_.late({3}));
    EXPECT_TRUE(changes_.added().at({1}).late);
}

TEST_F(ParkingTest, TheTextsOfChangesAreTheLastOnesGiven)
{
    parking_.refused(event(1), "first", now_);
    parking_.refused(event(1), "second", now_);
    parking_.put_behind(event(1), now_);
    EXPECT_EQ(changes_.added().at({1}).error, "second");
    EXPECT_EQ(changes_.size(), 1U);
}

TEST_F(ParkingTest, ItIsFullWithTheDeadThatBlock)
{
    rules_.max_parked = 2;
    rules_.dead_blocks = true;
    parking_ = Parking(rules_, changes_);
    parking_.refused(event(1), "nack", now_);
    EXPECT_FALSE(parking_.full());
    parking_.unfit(event(2, key_a), "too large", now_);
    EXPECT_TRUE(parking_.full());
}

class RoutingByHeadersTest : public ParkingTest {
  protected:
    RoutingByHeadersTest() { restart(); }

    void restart()
    {
        parking_ = Parking(rules_, changes_, [](const std::string &) { return false; });
        for (const auto &[id, row] : changes_.added())
            parking_.restore(row);
        parking_.begin(now_);
    }

    void park(std::int64_t count)
    {
        for (std::int64_t id = 1; id <= count; ++id)
            parking_.returned(event(id), "no queue", now_);
    }
};

TEST_F(RoutingByHeadersTest, ANewEventIsSentAndItsDeliveryRetriesNoOther)
{
    park(100);
    EXPECT_FALSE(parking_.holds_route({101}, "r"));
    parking_.delivered(event(101), now_);
    EXPECT_EQ(due(), Ids());
}

TEST_F(RoutingByHeadersTest, EveryHeadGetsItsTurnAtALimitedRateAlsoAcrossRestarts)
{
    park(5'000);
    for (const bool restarts : {false, true}) {
        std::set<std::int64_t> tried;
        std::size_t tries = 0;
        for (int second = 0; second < 600; ++second) {
            now_ += 1s;
            for (const std::int64_t id : due()) {
                parking_.returned(event(id), "no queue", now_);
                tried.insert(id);
                ++tries;
            }
            if (restarts && second % 50 == 0)
                restart();
        }
        EXPECT_EQ(tried.size(), 5'000U);
        EXPECT_LE(tries, 600 * Parking::heads_per_second);
    }
}

TEST_F(RoutingByHeadersTest, WhenOneRetryGetsThroughAllOthersAreTriedOnce)
{
    park(1'000);
    now_ += 1s;
    std::size_t tries = 0;
    for (Ids ids; !(ids = due(50)).empty(); tries += ids.size())
        for (const std::int64_t id : ids)
            if (id % 2 == 0)
                parking_.delivered(event(id), now_);
            else
                parking_.returned(event(id), "no queue", now_);
    EXPECT_EQ(parking_.size(), 500U);
    EXPECT_LE(tries, 1'000 + Parking::heads_per_second);
}

TEST_F(RoutingByHeadersTest, UnwantedEventsDoNotEndTheWaitForAFullQueue)
{
    for (const bool is_deleted : {false, true}) {
        changes_.clear();
        restart();
        park(100);
        const auto refuse = [&] {
            parking_.refused(event(101), "nack", now_,
                             parking_.judge(event(101), Parking::Refuser::broker, true, now_));
            parking_.pace().failure_took(1s); // so that one load has all that is due
        };
        refuse();
        for (std::int64_t id = 102; id <= 200; ++id)
            parking_.put_behind(event(id), now_);
        for (int minute = 0; parking_.circuits().is_open("r"); ++minute) {
            ASSERT_LT(minute, 12);
            now_ += 60s;
            for (const std::int64_t id : due())
                if (id != 101 || (minute >= 10 && is_deleted))
                    parking_.returned(event(id), "no queue", now_);
                else if (minute >= 10)
                    parking_.delivered(event(101), now_);
                else
                    refuse();
            ASSERT_TRUE(minute >= 10 || parking_.circuits().is_open("r"));
        }
        const Ids released = due();
        ASSERT_GT(released.size(), 80U);
        EXPECT_GT(released.front(), 101) << "those that were returned before keep taking turns";
    }
}

TEST_F(RoutingByHeadersTest, ARoundOfRetriesWritesOneRow)
{
    park(100);
    changes_.clear();
    now_ += 1s;
    for (const std::int64_t id : due())
        parking_.returned(event(id), "no queue", now_);
    EXPECT_EQ(changes_.size(), 1U);
}

TEST_F(RoutingByHeadersTest, AProbeThatDidNotFitIntoItsReadStartsNoFurtherRound)
{
    park(100);
    now_ += 1s;
    const std::int64_t probe = due().front();
    parking_.unload({probe}, now_);
    EXPECT_EQ(due(), Ids({probe}));
}

} // namespace
} // namespace outbox::relay
