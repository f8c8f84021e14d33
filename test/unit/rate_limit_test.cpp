#include "relay/flow/rate_limit.hpp"

#include <gtest/gtest.h>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using Time = RateLimit::Time;

const Time start = Time{} + 1h;

// How many events go out in the time, if the lane looks whenever the limit says, but never sooner than after `wake`.
int published_within(RateLimit &limit, std::chrono::milliseconds duration, std::chrono::milliseconds wake)
{
    int published = 0;
    for (Time now = start; now < start + duration; now = std::max(limit.next(), now + wake))
        for (; limit.allows(now); ++published)
            limit.published(1, now);
    return published;
}

TEST(RateLimitTest, WithoutOneEverythingGoes)
{
    RateLimit limit(0);
    for (int i = 0; i < 1000; ++i) {
        ASSERT_TRUE(limit.allows(start));
        limit.published(1000, start);
    }
}

TEST(RateLimitTest, EventsGoOutAtEvenDistances)
{
    RateLimit limit(10);
    Time now = start;
    for (int i = 0; i < 5; ++i) {
        ASSERT_TRUE(limit.allows(now));
        limit.published(1, now);
        EXPECT_FALSE(limit.allows(now + 70ms));
        now += 100ms;
    }
}

TEST(RateLimitTest, TheRateHoldsThoughTheLaneWakesUpLate)
{
    for (const double rate : {0.5, 7.0, 100.0, 20'000.0}) {
        RateLimit limit(rate);
        EXPECT_NEAR(published_within(limit, 20s, 3ms), 20 * rate, 1 + rate / 40) << rate;
    }
}

TEST(RateLimitTest, NothingIsSavedUpForABurst)
{
    RateLimit limit(1000);
    limit.published(1, start);
    int burst = 0;
    for (const Time later = start + 1h; limit.allows(later); ++burst)
        limit.published(1, later);
    EXPECT_LE(burst, 21);
}

TEST(RateLimitTest, AMessageOfManyEventsCountsThemAll)
{
    RateLimit limit(100);
    limit.published(50, start);
    EXPECT_FALSE(limit.allows(start + 470ms));
    EXPECT_TRUE(limit.allows(start + 500ms));
}

} // namespace
} // namespace outbox::relay
