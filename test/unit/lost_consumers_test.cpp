#include "base/lost_consumers.hpp"

#include <gtest/gtest.h>

namespace outbox {
namespace {

// Starts with a subscription to queue 1 that the broker would drop at second 30.
class LostConsumersTest : public testing::Test {
  protected:
    using Verdict = LostConsumers::Verdict;

    LostConsumersTest()
    {
        judge(0, 0);
        consumers.subscribed_until(at(30));
    }
    static LostConsumers::Time at(int second) { return LostConsumers::Time(std::chrono::seconds(second)); }
    Verdict judge(std::optional<std::uint32_t> sum, int second) { return consumers.judge(1, sum, at(second)); }
    void take_turn(std::uint32_t sum)
    {
        consumers.subscribed_until(at(90));
        consumers.counted(sum);
        consumers.unsubscribed();
    }

    LostConsumers consumers;
};

TEST_F(LostConsumersTest, OnlyTheLostOneIsDiscountedAndOnlyAfterTheTimeout)
{
    EXPECT_EQ(judge(1, 29), Verdict::await_timeout);
    EXPECT_EQ(judge(2, 30), Verdict::other_consumer);
    EXPECT_EQ(judge(1, 31), Verdict::subscribe);
    EXPECT_EQ(consumers.judge(2, 1, at(32)), Verdict::other_consumer);
}

TEST_F(LostConsumersTest, ItIsDiscountedInEachTurnUntilItsNodeReturns)
{
    EXPECT_EQ(judge(1, 30), Verdict::subscribe);
    take_turn(2);
    EXPECT_EQ(judge(1, 31), Verdict::subscribe);
    take_turn(1);
    EXPECT_EQ(judge(1, 32), Verdict::other_consumer);
}

TEST_F(LostConsumersTest, AQueueWithoutALeaderDoesNotMakeItForgotten)
{
    EXPECT_EQ(judge(0, 1), Verdict::subscribe);
    take_turn(0);
    EXPECT_EQ(judge(1, 31), Verdict::subscribe);
}

TEST_F(LostConsumersTest, AConsumerThatWasThereBeforeDoesNotTakeItsPlace)
{
    consumers.counted(2);
    EXPECT_EQ(judge(2, 1), Verdict::other_consumer);
    EXPECT_EQ(judge(1, 31), Verdict::other_consumer);
    EXPECT_EQ(judge(1, 32), Verdict::other_consumer);
}

TEST_F(LostConsumersTest, WithoutASumOnlyTheTimeoutCounts)
{
    EXPECT_EQ(judge(std::nullopt, 29), Verdict::await_timeout);
    EXPECT_EQ(judge(std::nullopt, 30), Verdict::subscribe);
}

} // namespace
} // namespace outbox
