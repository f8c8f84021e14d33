#include "consumer/suspects.hpp"

#include <gtest/gtest.h>

namespace outbox::consumer {
namespace {

TEST(SuspectsTest, TheEventThatEndsItsClientsIsFoundWhereverItIs)
{
    for (std::int64_t poison = 0; poison < 100; ++poison) {
        Suspects suspects;
        std::int64_t next = 0;
        int disconnects = 0;
        while (!suspects.culprit()) {
            const std::size_t events = suspects.batch_limit(100);
            if (poison < next + static_cast<std::int64_t>(events)) {
                suspects.disconnected(events, {next});
                ASSERT_LE(++disconnects, 7 + Suspects::disconnects_to_fail);
            } else {
                suspects.settled(events);
                next += static_cast<std::int64_t>(events);
            }
        }
        EXPECT_EQ(suspects.culprit(), log::EventId{poison});
    }
}

TEST(SuspectsTest, BatchesAreFullAgainOnceTheSuspectsHavePassed)
{
    Suspects suspects;
    suspects.disconnected(4, {1});
    for (const std::size_t limit : {2, 1, 1, 100}) {
        EXPECT_EQ(suspects.batch_limit(100), limit);
        suspects.settled(limit);
    }
}

} // namespace
} // namespace outbox::consumer
