#include "supervisor/turn_policy.hpp"

#include <gtest/gtest.h>

namespace outbox::supervisor {
namespace {

using namespace std::chrono_literals;
using Role = RunningWorker::Role;
using Indexes = std::vector<std::size_t>;

constexpr RunningWorker::Time now{1h};

TEST(TurnPolicy, IdleKeepersYieldFirstThenIdleLanesThenIdleInboxesThenTheLongestBusy)
{
    const std::vector<RunningWorker> workers{{0, Role::other, now - 3s, {}},       {1, Role::other, now - 9s, {}},
                                             {2, Role::inbox, now - 9s, now - 9s}, {3, Role::other, now - 9s, now - 1s},
                                             {4, Role::other, now - 9s, now - 5s}, {5, Role::keeper, now, now}};
    EXPECT_EQ(choose_to_yield(workers, 9, now), (Indexes{5, 4, 3, 2, 1, 0}));
    EXPECT_EQ(choose_to_yield(workers, 2, now), (Indexes{5, 4}));
    EXPECT_EQ(choose_to_yield(workers, -1, now), Indexes{});
}

TEST(TurnPolicy, AWorkerKeepsItsProcessForItsTurn)
{
    const std::vector<RunningWorker> workers{{0, Role::other, now, now}, {1, Role::other, now, {}}};
    EXPECT_EQ(choose_to_yield(workers, 2, now + least_turn - 1ms), Indexes{});
    EXPECT_EQ(choose_to_yield(workers, 2, now + time_slice - 1ms), Indexes{0});
    EXPECT_EQ(choose_to_yield(workers, 2, now + time_slice), (Indexes{0, 1}));
}

TEST(TurnPolicy, ABusyWorkerIsNotInterruptedIfAnIdleOneWillSoonYield)
{
    EXPECT_EQ(choose_to_yield({{0, Role::other, now - 1min, {}}, {1, Role::other, now, now}}, 1, now), Indexes{});
}

} // namespace
} // namespace outbox::supervisor
