#include "pull/search_start.hpp"

#include <gtest/gtest.h>

namespace outbox::pull {
namespace {

using namespace std::chrono_literals;

class SearchStartTest : public testing::Test {
  protected:
    void SetUp() override { search(); }

    // A full search takes 100 ms.
    void search(std::optional<std::int64_t> found = std::nullopt, std::chrono::microseconds full_time = 100ms)
    {
        const bool is_full = !start();
        search_start_.note_search(
            {is_full, is_full ? full_time : 1ms, found ? std::vector{*found} : std::vector<std::int64_t>()}, now_);
    }
    void poll(const SequenceState &sequence, std::optional<std::int64_t> found = std::nullopt)
    {
        now_ += 1s;
        ASSERT_TRUE(search_start_.wants_sequence(now_));
        search_start_.note_sequence(sequence, now_);
        search(found);
    }
    std::optional<std::int64_t> start() const { return search_start_.start(now_); }

    SearchStart search_start_;
    SearchStart::Time now_;
};

TEST_F(SearchStartTest, ItWaitsForTheWritersThatWereOpenAndForNoLaterOnes)
{
    poll({100, {"a", "b"}});
    poll({200, {"b", "c"}});
    EXPECT_EQ(start(), std::nullopt);
    poll({300, {"c"}});
    EXPECT_EQ(start(), 101);
}

TEST_F(SearchStartTest, APreparedTransactionMayBeAnyOfThem)
{
    poll({100, {"a"}});
    poll({100, {"-1/7"}, true});
    EXPECT_EQ(start(), std::nullopt);
}

TEST_F(SearchStartTest, ItNeverPassesAPendingRow)
{
    poll({100}, 40);
    EXPECT_EQ(start(), 40);
}

TEST_F(SearchStartTest, WithoutTheSequenceItUsesRowsThatWereReadBeforeTheLocks)
{
    poll({}, 40);
    EXPECT_EQ(start(), std::nullopt);
    poll({}, 50);
    EXPECT_EQ(start(), 41);
}

TEST_F(SearchStartTest, FullSearchesAreHalfAsFrequentAndEndItWhenTheyAreFast)
{
    poll({100});
    EXPECT_EQ(search_start_.saved_pause(), 4s);
    now_ += 7s;
    EXPECT_EQ(start(), 101);
    now_ += 1s;
    EXPECT_EQ(start(), std::nullopt);
    search(std::nullopt, 1ms);
    EXPECT_FALSE(search_start_.is_known());
    EXPECT_FALSE(search_start_.wants_sequence(now_ + 1h));
}

TEST_F(SearchStartTest, TheLatestNumbersThatNoRowHasHadAreLookedUp)
{
    poll({5000}, 4998);
    poll({5003}, 5002);
    poll({5003});
    EXPECT_EQ(search_start_.unused_numbers(),
              (std::vector<UnusedNumbers::Range>{{4002, 4997}, {4999, 5001}, {5003, 5003}}));
}

TEST_F(SearchStartTest, ARestartedSequenceMovesItBack)
{
    poll({100});
    poll({2}, 1);
    EXPECT_EQ(start(), 1);
}

} // namespace
} // namespace outbox::pull
