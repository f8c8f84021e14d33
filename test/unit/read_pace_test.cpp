#include "relay/flow/read_pace.hpp"

#include <gtest/gtest.h>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;

constexpr ReadPace::Time start{1h};

TEST(ReadPace, AllowsABurstAndThenOneReadPerInterval)
{
    ReadPace pace;
    int reads = 0;
    for (; pace.next() <= start; ++reads)
        pace.count_read(start, false);
    EXPECT_EQ(reads, 4);
    for (auto now = start + 2ms; now < start + 1s; now += 2ms) {
        ASSERT_EQ(pace.next(), now);
        pace.count_read(now, false);
    }
}

TEST(ReadPace, DelaysNothingAt500ReadsASecond)
{
    ReadPace pace;
    for (auto now = start; now < start + 1s; now += 2ms) {
        ASSERT_LE(pace.next(), now);
        pace.count_read(now, false);
    }
}

TEST(ReadPace, TheReadsOfABacklogLeaveNoDebt)
{
    ReadPace pace;
    for (int read = 0; read < 1000; ++read)
        pace.count_read(start, false);
    EXPECT_EQ(pace.next(), start + 2ms);
    pace.count_read(start, true);
    EXPECT_EQ(pace.next(), start + 4ms);
}

TEST(ReadPace, LingersOnlyAfterEvents)
{
    ReadPace pace(50ms);
    pace.count_read(start, false);
    EXPECT_LE(pace.next(), start);
    pace.count_events(start);
    EXPECT_EQ(pace.next(), start + 50ms);
}

TEST(ReadPace, ExpectsAnotherReadOnlyWhileEventsKeepComing)
{
    ReadPace pace;
    pace.count_events(start);
    EXPECT_LT(pace.expected_by(), start);
    pace.count_events(start + 2ms);
    EXPECT_EQ(pace.expected_by(), start + 12ms);
    pace.count_events(start + 1s);
    EXPECT_LT(pace.expected_by(), start);
}

} // namespace
} // namespace outbox::relay
