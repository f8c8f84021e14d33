// Claims against a model that keeps every event for ever and searches them all: random steps, and after each of
// them everything that Claims says of itself is what the model says.
//
// The seeds are fixed, but for one that is new in each run and printed; SEED=n in the environment repeats that one.
#include "relay/flow/claims.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <iostream>
#include <map>
#include <random>
#include <set>

namespace outbox::relay {
namespace {

using State = Claim::State;
using log::EventId;

struct Event {
    EventId id;
    OrderingKey key;
    std::size_t bytes;
    State state; // ready stands for waiting, too
    bool out_before;
    bool parked;
    bool confirmed = false;
};

class Model {
  public:
    // Ids up to `interleaved` that were settled before the claims began.
    Model(std::set<EventId> settled_before, Ordering ordering)
        : settled_(std::move(settled_before)), ordering_(ordering)
    {
    }

    void add(const Event &event)
    {
        events_.push_back(event);
        if (event.parked)
            settled_.insert(event.id); // to the position
        if (event.state == State::settled)
            settle(events_.size());
    }
    Event &event(Seq seq) { return events_[seq - 1]; }
    const std::set<EventId> &settled() const { return settled_; }

    void settle(Seq seq)
    {
        event(seq).state = State::settled;
        settled_.insert(event(seq).id);
        while (first_unsettled_ < events_.size() && events_[first_unsettled_].state == State::settled)
            ++first_unsettled_;
    }

    std::vector<Seq> all_in(State state) const
    {
        std::vector<Seq> found;
        for (std::size_t i = first_unsettled_; i < events_.size(); ++i)
            if (events_[i].state == state)
                found.push_back(i + 1);
        return found;
    }

    // The first that may be published: no earlier one of its key is unsettled.
    std::optional<Seq> next_ready() const
    {
        std::set<std::uint64_t> busy;
        for (std::size_t i = first_unsettled_; i < events_.size(); ++i) {
            const Event &event = events_[i];
            if (event.state == State::settled)
                continue;
            const bool first_of_key = !event.key || busy.insert(*event.key).second || ordering_ == Ordering::pipelined;
            if (first_of_key && event.state == State::ready)
                return i + 1;
        }
        return std::nullopt;
    }

    // It, and those of its key behind it that are not in flight.
    std::vector<Seq> with_followers(Seq seq) const
    {
        std::vector<Seq> found{seq};
        for (Seq other = seq + 1; other <= events_.size(); ++other)
            if (events_[seq - 1].key && events_[other - 1].key == events_[seq - 1].key &&
                events_[other - 1].state == State::ready)
                found.push_back(other);
        return found;
    }

    bool overtaken(Seq seq) const
    {
        return std::any_of(events_.begin() + static_cast<std::ptrdiff_t>(seq), events_.end(), [&](const Event &event) {
            return event.key && event.key == events_[seq - 1].key && event.confirmed;
        });
    }

    std::size_t span() const { return events_.size() - first_unsettled_; }
    EventId oldest() const { return span() == 0 ? EventId{} : events_[first_unsettled_].id; }

  private:
    std::vector<Event> events_; // by Seq, which begins with 1
    std::size_t first_unsettled_ = 0;
    std::set<EventId> settled_;
    Ordering ordering_;
};

class Walk {
  public:
    Walk(unsigned seed, Ordering ordering)
        : random_(seed), ordering_(ordering), model_(settled_before(), ordering),
          claims_(EventId{interleaved}, ordering)
    {
    }

    void step()
    {
        const auto in_flight = model_.all_in(State::in_flight);
        switch (number(0, 11)) {
        case 0:
        case 1:
        case 2:
            for (auto count = number(0, 4); count > 0 && model_.span() < longest_span; --count)
                add();
            break;
        case 3:
        case 4:
        case 5:
            for (auto count = number(1, 4); count > 0; --count)
                publish();
            break;
        case 6:
            if (!in_flight.empty())
                come_back(any_of(in_flight));
            break;
        case 7:
            if (!in_flight.empty())
                set_aside(any_of(in_flight));
            break;
        case 8:
            if (const auto at_rest = model_.all_in(State::ready); !at_rest.empty() && number(0, 3) == 0)
                settle(any_of(at_rest)); // given up by someone
            break;
        default:
            if (!in_flight.empty())
                confirm(any_of(in_flight));
        }
    }

    void settle_everything()
    {
        while (publish())
            for (const Seq seq : model_.all_in(State::in_flight))
                confirm(seq);
    }

    void compare()
    {
        std::vector<EventId> unsettled_ids;
        std::vector<EventId> published_ids;
        std::size_t unsettled_count = 0;
        std::size_t bytes = 0;
        std::size_t bytes_in_flight = 0;
        for (const State state : {State::ready, State::in_flight})
            for (const Seq seq : model_.all_in(state)) {
                const Event &event = model_.event(seq);
                unsettled_count += 1;
                if (!event.parked)
                    unsettled_ids.push_back(event.id);
                bytes += event.bytes;
                if (event.out_before)
                    published_ids.push_back(event.id);
                if (state == State::in_flight)
                    bytes_in_flight += event.bytes;
            }
        std::sort(unsettled_ids.begin(), unsettled_ids.end());
        std::sort(published_ids.begin(), published_ids.end());
        std::vector<EventId> published = claims_.published_ids();
        std::sort(published.begin(), published.end());

        ASSERT_EQ(claims_.next_ready(), model_.next_ready());
        ASSERT_EQ(claims_.unsettled(), unsettled_count);
        ASSERT_EQ(claims_.bytes(), bytes);
        ASSERT_EQ(claims_.bytes_in_flight(), bytes_in_flight);
        ASSERT_EQ(published, published_ids);
        ASSERT_EQ(claims_.span(), model_.span());
        ASSERT_EQ(claims_.oldest() != nullptr ? claims_.oldest()->id : EventId{}, model_.oldest());
        compare_outstanding(unsettled_ids);
    }

    std::size_t interleaved_adds() const { return interleaved_adds_; }

  private:
    static constexpr std::int64_t interleaved = 1'000;
    static constexpr std::size_t longest_span = 150;
    static constexpr std::int64_t keys = 12;

    std::int64_t number(std::int64_t lowest, std::int64_t highest)
    {
        return std::uniform_int_distribution<std::int64_t>(lowest, highest)(random_);
    }

    Seq any_of(const std::vector<Seq> &some)
    {
        return some[static_cast<std::size_t>(number(0, static_cast<std::int64_t>(some.size()) - 1))];
    }

    std::set<EventId> settled_before()
    {
        for (int i = 0; i < 300; ++i)
            used_.insert({number(1, interleaved)});
        return used_;
    }

    // One in three is lower than ids that may be settled by now: its transaction committed late.
    EventId new_id()
    {
        const std::int64_t highest = std::max(interleaved, used_.rbegin()->value);
        const bool late = number(1, 3) == 1;
        EventId id;
        do
            id = late ? EventId{number(1, highest)} : EventId{highest + number(1, 9)};
        while (!used_.insert(id).second);
        if (late)
            ++interleaved_adds_;
        return id;
    }

    void add()
    {
        Event event{.id = new_id(),
                    .key = std::nullopt,
                    .bytes = 0,
                    .state = number(1, 10) == 1 ? State::settled : State::ready,
                    .out_before = false,
                    .parked = number(1, 8) == 1};
        if (number(1, 4) != 1)
            event.key = static_cast<std::uint64_t>(number(1, keys) * number(1, keys)); // some hotter than others
        event.bytes = static_cast<std::size_t>(number(0, 1'000));
        model_.add(event);
        ++added_;
        if (event.state == State::settled)
            return claims_.add_settled(event.id);

        Claim claim;
        claim.parked = event.parked;
        claim.id = event.id;
        claim.key = event.key;
        claim.bytes = event.bytes;
        claims_.add(std::move(claim));
        ASSERT_EQ(claims_[added_].id, event.id);
    }

    bool publish()
    {
        const auto seq = claims_.next_ready();
        if (!seq)
            return false;
        Event &event = model_.event(*seq);
        EXPECT_EQ(event.state, State::ready);
        EXPECT_EQ(claims_[*seq].out_before, event.out_before);
        EXPECT_EQ(claims_.overtaken(*seq), model_.overtaken(*seq));
        if (ordering_ == Ordering::strict)
            expect_in_order(*seq, event);
        claims_.published(*seq);
        event.state = State::in_flight;
        event.out_before = true;
        return true;
    }

    // Strict order, checked apart from what the model holds to be ready.
    void expect_in_order(Seq seq, const Event &event)
    {
        if (!event.key)
            return;
        for (const Seq other : model_.all_in(State::in_flight))
            EXPECT_NE(model_.event(other).key, event.key) << "two of a key in flight";
        Seq &newest = newest_published_[*event.key];
        if (event.out_before)
            EXPECT_EQ(seq, newest) << "a later one of its key overtook it";
        else
            EXPECT_GT(seq, newest) << "published after a later one of its key";
        newest = seq;
    }

    void settle(Seq seq)
    {
        claims_.settled(seq);
        model_.settle(seq);
    }

    void confirm(Seq seq)
    {
        claims_.confirmed(seq);
        model_.event(seq).confirmed = true;
        model_.settle(seq);
    }

    void set_aside(Seq seq)
    {
        const auto all = claims_.with_followers(seq);
        ASSERT_EQ(all, model_.with_followers(seq));
        for (const Seq each : all)
            settle(each);
    }

    void come_back(Seq seq)
    {
        claims_.came_back(seq);
        model_.event(seq).state = State::ready;
    }

    void compare_outstanding(const std::vector<EventId> &unsettled_ids)
    {
        const log::IdRanges outstanding = claims_.outstanding();
        const auto &settled = model_.settled();
        std::size_t named = 0;
        for (const auto &range : outstanding.ranges()) {
            const auto inside = settled.lower_bound(range.first);
            ASSERT_FALSE(inside != settled.end() && *inside <= range.last)
                << inside->value << " is settled, and in " << outstanding.text();
            const auto first = std::lower_bound(unsettled_ids.begin(), unsettled_ids.end(), range.first);
            const auto end = std::upper_bound(unsettled_ids.begin(), unsettled_ids.end(), range.last);
            ASSERT_LT(first, end);
            ASSERT_EQ(*first, range.first);
            ASSERT_EQ(*(end - 1), range.last);
            named += static_cast<std::size_t>(end - first);
        }
        ASSERT_EQ(named, unsettled_ids.size());
        ASSERT_EQ(log::IdRanges::parse(outstanding.text()), outstanding) << "ranges are not ascending and apart";
    }

    std::mt19937 random_;
    Ordering ordering_;
    std::set<EventId> used_;
    Model model_;
    Claims claims_;
    Seq added_ = 0;
    std::map<std::uint64_t, Seq> newest_published_;
    std::size_t interleaved_adds_ = 0;
};

void walk(unsigned seed, Ordering ordering)
{
    SCOPED_TRACE("SEED=" + std::to_string(seed) + (ordering == Ordering::strict ? ", strict" : ", pipelined"));
    Walk walk(seed, ordering);
    for (int step = 0; step < 3'000; ++step) {
        walk.step();
        walk.compare();
        if (testing::Test::HasFailure())
            FAIL() << "in step " << step;
    }
    EXPECT_GT(walk.interleaved_adds(), 100U);
    walk.settle_everything();
    walk.compare();
}

TEST(ClaimsModelTest, WhateverHappensClaimsSayWhatANaiveModelSays)
{
    for (const unsigned seed : {1U, 2U, 3U, 4U})
        for (const Ordering ordering : {Ordering::strict, Ordering::pipelined})
            walk(seed, ordering);
}

TEST(ClaimsModelTest, TheSameHoldsForASeedThatNobodyChose)
{
    const char *chosen = std::getenv("SEED");
    const unsigned seed = chosen != nullptr ? static_cast<unsigned>(std::stoul(chosen)) : std::random_device{}();
    std::cout << "SEED=" << seed << '\n';
    walk(seed, seed % 2 == 0 ? Ordering::strict : Ordering::pipelined);
}

} // namespace
} // namespace outbox::relay
