#include "relay/flow/recent_reads.hpp"

#include <gtest/gtest.h>

namespace {

using outbox::log::Snapshot;
using outbox::relay::RecentReads;

class RecentReadsTest : public testing::Test {
  protected:
    void read(std::int64_t first, std::int64_t last, const char *visible, std::int64_t now, bool again = false)
    {
        reads.add({first}, {last}, Snapshot::parse(visible), now, again);
    }
    // 0: it is not claimed.
    std::int64_t since(std::int64_t id, std::uint64_t xid) const
    {
        const auto claim = reads.claim_of({id}, xid);
        return claim ? claim->since : 0;
    }

    RecentReads reads{};
};

TEST_F(RecentReadsTest, WhatWasReadIsClaimedSinceThen)
{
    EXPECT_EQ(since(5, 3), 0);
    read(1, 10, "5:5:", 100);
    EXPECT_EQ(since(1, 3), 100);
    EXPECT_EQ(since(10, 3), 100);
    EXPECT_EQ(since(11, 3), 0);
}

TEST_F(RecentReadsTest, AnEventAmongThemWhoseTransactionCommittedLaterIsNot)
{
    read(1, 10, "5:9:5,7", 100);
    EXPECT_EQ(since(4, 6), 100);
    for (const std::uint64_t running : {5, 7, 9, 12})
        EXPECT_EQ(since(4, running), 0) << running;
    read(3, 4, "7:13:7", 200);
    EXPECT_EQ(since(4, 5), 200);
    EXPECT_EQ(since(4, 6), 100) << "the first read that saw it counts";
    EXPECT_EQ(since(4, 7), 0);
}

TEST_F(RecentReadsTest, ASessionThatEndsGivesItsClaimsUpAndTheNextOneCountsThem)
{
    read(1, 10, "5:5:", 100);
    reads.give_up();
    EXPECT_EQ(since(5, 3), 0);
    read(4, 6, "5:5:", 200, true);
    EXPECT_EQ(since(3, 3), 0) << "not read again yet, or settled";
    EXPECT_EQ(reads.claim_of({5}, 3)->times, 2);
    reads.give_up();
    read(4, 6, "5:5:", 300, true);
    EXPECT_EQ(reads.claim_of({5}, 3)->times, 3);
    read(11, 12, "7:7:", 400);
    EXPECT_EQ(reads.claim_of({11}, 6)->times, 1);
    EXPECT_EQ(reads.claim_of({5}, 3)->times, 3);
}

TEST_F(RecentReadsTest, HoweverManyReadsThereAreTheLastAreKnownExactlyAndTheOthersToAThirdOfTheirAge)
{
    constexpr int reads_made = 100'000;
    for (int i = 1; i <= reads_made; ++i)
        read(i * 10, i * 10 + 9, "5:5:", i);
    for (int i = 1; i <= reads_made; ++i) {
        const std::int64_t known = since(i * 10 + 5, 3);
        ASSERT_LE(known, i);
        ASSERT_GE(known, i - (reads_made - i) / 3) << reads_made - i << " reads ago";
    }
}

TEST_F(RecentReadsTest, OfVeryManyRunningTransactionsTheOldestAreKnown)
{
    Snapshot visible{.xmin = 1000, .xmax = 1100, .xip = {}};
    for (std::uint64_t xid = 1000; xid < 1100; ++xid)
        visible.xip.push_back(xid);
    reads.add({1}, {10}, visible, 100, false);
    EXPECT_EQ(since(5, 1000), 0);
    EXPECT_EQ(since(5, 999), 100);
}

} // namespace
