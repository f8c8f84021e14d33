#include "relay/flow/depth_gate.hpp"

#include <gtest/gtest.h>

namespace outbox::relay {
namespace {

std::vector<transport::QueueDepth> holding(std::optional<std::uint32_t> one, std::optional<std::uint32_t> other)
{
    return {{.queue = "one", .messages = one, .problem = {}}, {.queue = "other", .messages = other, .problem = {}}};
}

TEST(DepthGateTest, ClosesAboveTheLimitAndOpensBelowTheLowerOne)
{
    DepthGate gate({.max = 100, .resume = 50});
    const auto closed_by = [&](std::uint32_t one, std::uint32_t other) {
        gate.look_at(holding(one, other));
        return gate.closed();
    };
    EXPECT_FALSE(closed_by(100, 100));
    EXPECT_TRUE(closed_by(0, 101));
    EXPECT_TRUE(closed_by(51, 0));
    EXPECT_FALSE(closed_by(50, 50));
    EXPECT_FALSE(closed_by(100, 51));
}

TEST(DepthGateTest, AQueueOfUnknownDepthClosesNothing)
{
    DepthGate gate({.max = 100, .resume = 50});
    gate.look_at(holding(std::nullopt, std::nullopt));
    EXPECT_FALSE(gate.closed());
    gate.look_at(holding(std::nullopt, 101));
    EXPECT_TRUE(gate.closed());
    gate.look_at(holding(0, std::nullopt));
    EXPECT_FALSE(gate.closed());
}

TEST(DepthGateTest, WithoutALimitItIsOpen)
{
    DepthGate gate({});
    gate.look_at(holding(1, 4'000'000'000));
    EXPECT_FALSE(gate.closed());
}

} // namespace
} // namespace outbox::relay
