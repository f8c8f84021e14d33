#include "jobs/chunk_size.hpp"

#include <gtest/gtest.h>

namespace outbox::jobs {
namespace {

using namespace std::chrono_literals;

constexpr int plenty = 1'000'000;

TEST(ChunkSize, DoublesWhileChunksAreFastAndFallsAtOnceAfterASlowOne)
{
    ChunkSize size;
    for (const int expected : {16, 32, 64, 128, 256, 512, 1000, 1000}) {
        EXPECT_EQ(size.next(plenty, plenty, 0), expected);
        size.adapt(expected, 0, 1ms);
    }
    size.adapt(1000, 0, 499ms);
    EXPECT_EQ(size.next(plenty, plenty, 0), 100);
}

TEST(ChunkSize, ShrinksToOneRowBeforeItWaitsForALock)
{
    ChunkSize size;
    EXPECT_TRUE(size.shrink());
    EXPECT_TRUE(size.shrink());
    EXPECT_EQ(size.next(plenty, plenty, 0), 1);
    EXPECT_FALSE(size.shrink());
}

TEST(ChunkSize, FilteredRowsRaiseTheLimitsOnEventsButNotTheReceiversRoom)
{
    ChunkSize size;
    size.adapt(16, 10, 1ms);
    EXPECT_EQ(size.next(0, plenty, 0), 0);
    EXPECT_EQ(size.next(5, plenty, 0), 15);
    EXPECT_EQ(size.next(5, 7, 0), 7);
    EXPECT_EQ(size.next(plenty, plenty, 20), 13);
}

} // namespace
} // namespace outbox::jobs
