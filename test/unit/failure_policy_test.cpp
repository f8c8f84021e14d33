// The rules of the policy one by one, and then a seeded model of a destination on a simulated clock.
#include "relay/flow/parking.hpp"

#include <gtest/gtest.h>

#include <random>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using Try = FailurePolicy::Try;
using Refuser = Parking::Refuser;

constexpr WallTime start{1000h};

TEST(FailurePolicyTest, OneKeyIsUnknownAndASecondMakesAnOutage)
{
    FailurePolicy policy;
    EXPECT_EQ(policy.failed({1}, start), Fault::unknown);
    EXPECT_EQ(policy.failed({1, start}, start + 1h), Fault::unknown);
    EXPECT_EQ(policy.failed({2}, start + 1h), Fault::destination);
    EXPECT_FALSE(policy.is_backing_off());
    EXPECT_EQ(policy.failed({2, start + 1h}, start + 1h + 1s), Fault::destination);
    EXPECT_TRUE(policy.is_backing_off());
}

TEST(FailurePolicyTest, ASuccessSpeaksAgainstSeveralKeysOnlyBrieflyUnlessTheLaneIsFull)
{
    FailurePolicy policy;
    policy.succeeded(start + 1ms);
    for (const std::uint64_t key : {1U, 2U})
        EXPECT_EQ(policy.failed({key, start}, start + 1s), Fault::event);
    EXPECT_EQ(policy.failed({1, start}, start + 1min), Fault::destination);
    EXPECT_FALSE(policy.has_new_failure());
    EXPECT_EQ(policy.failed({2, start, true}, start + 1h), Fault::event);
    EXPECT_FALSE(policy.is_outage());
    policy.failed({3}, start + 1h);
    EXPECT_EQ(policy.failed({4, {}, true}, start + 1h), Fault::destination);
    EXPECT_TRUE(policy.has_new_failure());
}

TEST(FailurePolicyTest, OneBadEventStaysAtFaultWhileTheRouteIsQuiet)
{
    FailurePolicy policy;
    policy.succeeded(start + 1ms);
    EXPECT_EQ(policy.failed({1, start}, start + 1h), Fault::event);
    EXPECT_EQ(policy.failed({1, start}, start + 2h), Fault::event);
}

TEST(FailurePolicyTest, ANewEventDoesNotWaitForTheNextRetry)
{
    FailurePolicy policy;
    policy.back_off(start);
    const WallTime now = start + 1h;
    policy.failed({1, start}, now);
    EXPECT_EQ(policy.next_try(Try::retry, now), now + 30s);
    EXPECT_EQ(policy.next_try(Try::first, now), now + 1s);
    EXPECT_EQ(policy.next_try(Try::retry, start), start) << "the clock was set back";
}

TEST(FailurePolicyTest, OnlyALimitThatTheUserHasSetAppliesInAnOutage)
{
    EXPECT_FALSE(AttemptLimit().after_failure(19, Fault::destination).is_dead);
    EXPECT_TRUE(AttemptLimit().after_failure(19, Fault::unknown).is_dead);
    EXPECT_TRUE((AttemptLimit{20, true}).after_failure(19, Fault::destination).is_dead);
}

// A lane in front of a destination. Only the test knows which events are bad, and whether the destination is down.
class FailureModelTest : public testing::TestWithParam<std::tuple<Refuser, unsigned>> {
  protected:
    struct Event {
        std::uint64_t key;
        std::string route;
        bool is_bad;
    };

    unsigned number(unsigned below) { return static_cast<unsigned>(random_() % below); }

    void emit(std::uint64_t key, bool is_bad = false)
    {
        log_.push_back({key, "route " + std::to_string(key % routes_), is_bad});
        ++(is_bad ? bad_left_ : good_left_);
        const Parking::Event event = view({std::ssize(log_)});
        if (parking_.holds_key(event.key) || parking_.holds_route(event.id, event.routing_key))
            parking_.put_behind(event, now_);
        else
            call(event.id);
    }

    Parking::Event view(log::EventId id) const
    {
        const Event &event = log_.at(static_cast<std::size_t>(id.value - 1));
        return {id, event.key, event.route};
    }

    void call(log::EventId id)
    {
        const Event &event = log_.at(static_cast<std::size_t>(id.value - 1));
        now_ += 1ms;
        if (!is_down_ && !event.is_bad) {
            EXPECT_LT(std::exchange(newest_[event.key], id), id) << "out of order";
            --good_left_;
            parking_.circuits().succeeded(Circuits::function, id, now_);
            return parking_.delivered(view(id), now_);
        }
        now_ += failure_time_;
        failures_.push_back(now_);
        const Fault fault = parking_.judge(view(id), refuser_, false, now_);
        if (parking_.refused(view(id), "error", now_, fault, refuser_) == Parking::Fate::dead) {
            EXPECT_TRUE(event.is_bad) << "a good event has died";
            --bad_left_;
        }
    }

    void run(WallTime::duration time, bool until_delivered = false)
    {
        const WallTime end = now_ + time;
        while (now_ < end && !(until_delivered && good_left_ == 0)) {
            now_ = std::clamp(parking_.next_due(now_).value_or(end), now_, end);
            for (const log::EventId id : parking_.due(1, now_))
                call(id);
        }
    }

    // A turn or restart keeps the policies that fit into the lane's statistics, and a crash keeps none.
    void restart(bool is_crash = false)
    {
        std::vector<RoutePolicy> policies = parking_.circuits().policies();
        policies.resize(is_crash ? 0 : RoutePolicies().size());
        parking_ = Parking({}, table_);
        parking_.circuits().remember(policies);
        for (const auto &[id, row] : table_.added())
            if (!row.dead)
                parking_.restore(row);
        parking_.begin(now_);
    }

    const Refuser refuser_ = std::get<0>(GetParam());
    std::mt19937 random_{std::get<1>(GetParam())};
    unsigned routes_ = 1;
    ParkedChanges table_;
    Parking parking_{{}, table_};
    WallTime now_ = start;
    WallTime::duration failure_time_{};
    bool is_down_ = false;
    std::deque<Event> log_;
    std::map<std::uint64_t, log::EventId> newest_;
    std::vector<WallTime> failures_;
    int good_left_ = 0;
    int bad_left_ = 0;
};

INSTANTIATE_TEST_SUITE_P(Seeds, FailureModelTest,
                         testing::Combine(testing::Values(Refuser::broker, Refuser::function), testing::Range(1U, 5U)));

TEST_P(FailureModelTest, WhateverHappensOnlyBadEventsDie)
{
    routes_ = std::array{1U, 3U, 12U}[number(3)];
    const unsigned keys = routes_ + 1 + number(40);
    for (const std::chrono::seconds outage : {1s * number(60), 1s * number(7200), 86'400s}) {
        is_down_ = true;
        failure_time_ = 500ms * number(3);
        for (unsigned key = 0; key < keys; ++key)
            emit(key);
        if (routes_ == 1 && refuser_ == Refuser::function) // one lucky call
            parking_.circuits().succeeded(Circuits::function, {}, now_ += 1ms);
        for (const WallTime began = now_; now_ < began + outage;) {
            emit(number(2 * keys));
            if (number(4) == 0)
                restart(number(10) == 0);
            run(std::min(outage, 60s));
            failures_.clear();
            run(std::min(outage, 1s * number(3600)));
            for (std::size_t i = 1; i < failures_.size() && outage > 1min; ++i)
                ASSERT_GE(failures_[i] - failures_[i - 1], 1s);
        }
        is_down_ = false;
        run(90s);
        ASSERT_EQ(good_left_, 0);

        for (unsigned bad = 1 + number(3); bad > 0; --bad)
            emit(1000 + bad, true);
        for (int minute = 0; minute < 90; ++minute) {
            for (unsigned key = 0; key < routes_; ++key)
                emit(key);
            if (number(10) == 0)
                restart();
            run(1min);
        }
        ASSERT_EQ(std::pair(good_left_, bad_left_), std::pair(0, 0));
        EXPECT_TRUE(parking_.circuits().empty());
    }
}

TEST_P(FailureModelTest, ARunOfBadEventsHoldsAGoodOneForLessThanAMinute)
{
    for (std::uint64_t key = 1; key <= 1000; ++key)
        emit(key, true);
    run(1s * number(200));
    restart();
    emit(0);
    run(1min, true);
    EXPECT_EQ(good_left_, 0);
}

TEST_P(FailureModelTest, AHealthyKeyWaitsForAtMostFiveSlowFailures)
{
    failure_time_ = 1s;
    for (std::uint64_t key = 1; key <= 20; ++key)
        emit(key, true);
    if (number(2) == 0) {
        run(1s * number(200));
        failures_.clear();
    }
    emit(0);
    run(1min, true);
    EXPECT_EQ(good_left_, 0);
    EXPECT_LE(failures_.size(), 5U);
}

} // namespace
} // namespace outbox::relay
