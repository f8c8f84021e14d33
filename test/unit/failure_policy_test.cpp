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

TEST(FailurePolicyTest, ASuccessSpeaksAgainstSeveralKeysOnlyBrieflyUnlessAnInboxIsFull)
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

TEST(FailurePolicyTest, ItMostlyFailsOnlyWhileSeveralKeysKeepFailing)
{
    FailurePolicy policy;
    const auto retry = [&](std::initializer_list<std::uint64_t> keys) {
        for (const std::uint64_t key : keys)
            policy.failed({key, start}, start + 1s);
        return policy.mostly_fails();
    };
    policy.count(100, 0, start);
    EXPECT_FALSE(retry({1, 2, 1, 2})) << "events from before a crash are no arrears";
    policy.count(500, 0, start);
    EXPECT_FALSE(retry({1, 1, 1, 1, 1, 1, 1, 1, 1, 2}));
    policy.retry_succeeded(start);
    EXPECT_FALSE(retry({1}));
    EXPECT_TRUE(retry({2, 1}));
    EXPECT_TRUE(policy.grants_extra_try({2, start}, start + 24h));
    EXPECT_FALSE(policy.grants_extra_try({.first_failed_at = start, .keeps_schedule = true}, start + 24h));
}

TEST(FailurePolicyTest, ItsStoredFormDoesNotChange)
{
    FailurePolicy policy;
    const auto at = [](int microseconds) { return WallTime(1us * microseconds); };
    policy.succeeded(at(1));
    policy.retry_succeeded(at(2));
    policy.failed({7}, at(3));
    policy.count(0, 0, at(3));
    policy.count(40, 10, at(4));
    policy.failed({8, at(3)}, at(5));
    const std::vector<std::int64_t> stored{1, 3, 5, 5, 3, 5, 8, 2, 2, 0, 1, 4, 2, INT64_MIN + 8, 40, 30, 0, 1, 0, 0, 1};
    EXPECT_EQ(policy.save(), stored);
    EXPECT_EQ(FailurePolicy::load(stored).save(), stored);
}

TEST(FailurePolicyTest, ALimitCountsOnlyTheEventsOwnFailures)
{
    const AttemptLimit three{3};
    EXPECT_TRUE(three.after_failure(2, Fault::event).is_dead);
    EXPECT_FALSE(three.after_failure(2, Fault::event, true).is_dead) << "it has an extra try";
    EXPECT_FALSE(three.after_failure(19, Fault::destination).is_dead);
    EXPECT_FALSE(three.after_failure(18, Fault::unknown).is_dead);
    EXPECT_TRUE(three.after_failure(19, Fault::unknown).is_dead);
    EXPECT_FALSE(AttemptLimit{50}.after_failure(19, Fault::unknown).is_dead);
}

// A lane in front of a destination. Only the test knows which events are bad, and whether the destination is down.
class FailureModelTest : public testing::TestWithParam<std::tuple<Refuser, unsigned>> {
  protected:
    struct Event {
        std::uint64_t key;
        std::string route;
        bool is_bad;
        Origin origin;
    };

    unsigned number(unsigned below) { return static_cast<unsigned>(random_() % below); }

    void emit(std::uint64_t key, bool is_bad = false, Origin origin = {})
    {
        log_.push_back({key, "route " + std::to_string(key % routes_), is_bad, origin});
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
        return {id, event.key, event.route, false, 0, event.origin};
    }

    void call(log::EventId id)
    {
        const Event &event = log_.at(static_cast<std::size_t>(id.value - 1));
        now_ += 1ms;
        if (!is_down_ && (!event.is_bad || is_repaired_) && number(100) >= unlucky_percent_) {
            EXPECT_LT(std::exchange(newest_[event.key], id), id) << "out of order";
            --(event.is_bad ? bad_left_ : good_left_);
            parking_.circuits().hints().delivered(event.key);
            parking_.circuits().succeeded(Circuits::function, id, now_);
            return parking_.delivered(view(id), now_);
        }
        now_ += failure_time_;
        failures_.push_back(now_);
        const Fault fault = parking_.judge(view(id), refuser_, false, now_);
        if (parking_.refused(view(id), "error", now_, fault, refuser_) == Parking::Fate::dead) {
            EXPECT_TRUE(event.is_bad) << "a good event has died";
            --bad_left_;
            ++dead_;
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

    // What monitoring goes by, with its default of five minutes.
    bool pages() const
    {
        return std::ranges::any_of(parking_.circuits().policies(), [&](const RoutePolicy &route) {
            const FailurePolicy &policy = route.policy;
            return (policy.mostly_fails() && now_ - policy.arrears_since() > 5min) ||
                   (policy.is_outage() && policy.has_new_failure() && now_ - policy.failing_since() > 5min);
        });
    }

    void expect_recovery()
    {
        is_repaired_ = true;
        unlucky_percent_ = 0;
        failure_time_ = {};
        run(90s);
        EXPECT_EQ(parking_.size(), 0U);
        EXPECT_FALSE(pages());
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
    bool is_repaired_ = false;     // so that bad events succeed too
    unsigned unlucky_percent_ = 0; // of all tries
    int dead_ = 0;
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

const Origin healthy = Origin::of("acme", "issues.created");
const Origin of_bad_tenant = Origin::of("broken", "issues.created");
const Origin of_bad_type = Origin::of("acme", "issues.deleted");

// These simulate many hours, so they have one seed.
class PartialFailureModelTest : public FailureModelTest {
  protected:
    // It writes once a second. The others write twice as often by day, and once in ten minutes at night.
    void run_bad_tenant(std::chrono::seconds day, std::chrono::seconds night, std::chrono::seconds next_day)
    {
        std::uint64_t key = 0;
        WallTime written_at{};
        for (std::chrono::seconds time{}; time < day + night + next_day; ++time, run(1s)) {
            emit(++key, true, of_bad_tenant);
            ASSERT_TRUE(good_left_ == 0 || now_ - written_at < 1min) << time.count();
            if (good_left_ == 0)
                written_at = now_;
            const bool is_night = time >= day && time < day + night;
            for (int events = is_night ? int{time % 10min == 9min} : 2; events > 0; --events)
                emit(++key, false, healthy);
            ASSERT_TRUE(!pages() || (time >= day && time < day + night + 20min)) << time.count();
            ASSERT_LT(parking_.size(), night / 1s + 12'000);
            table_.clear();
        }
        EXPECT_LT(parking_.size(), 4000U) << "only those of the last hour are left";
    }
};

INSTANTIATE_TEST_SUITE_P(Seeds, PartialFailureModelTest,
                         testing::Combine(testing::Values(Refuser::broker, Refuser::function), testing::Values(1U)));

TEST_P(PartialFailureModelTest, IfMostEventsFailItPagesAndNoneDies)
{
    std::uint64_t key = 100;
    for (const std::chrono::seconds gap : {5s, 60s})
        for (const bool has_new_keys : {true, false})
            for (const auto &[percent, origin] :
                 {std::pair(75U, healthy), std::pair(90U, of_bad_tenant), std::pair(99U, of_bad_type)}) {
                SCOPED_TRACE(testing::Message()
                             << percent << "% every " << gap.count() << " s, new keys: " << has_new_keys);
                is_repaired_ = false;
                for (unsigned events = 0; events < 80min / gap; ++events) {
                    const bool is_bad = (events + 1) * (100 - percent) % 100 >= 100 - percent;
                    emit(has_new_keys || !is_bad ? ++key : events % 7, is_bad, is_bad ? origin : healthy);
                    run(gap);
                    ASSERT_TRUE(pages() || events * gap < 6min) << events;
                    if (number(500) == 0)
                        restart();
                }
                ASSERT_EQ(dead_, 0);
                expect_recovery();
            }
}

TEST_P(PartialFailureModelTest, IfMostEventsSucceedNobodyIsPagedAndTheBadOnesDie)
{
    std::uint64_t key = 0;
    for (const unsigned percent : {1U, 10U, 30U}) {
        SCOPED_TRACE(percent);
        for (int second = 0; second < 7200; ++second) {
            const bool is_bad = number(100) < percent;
            emit(++key, is_bad, is_bad ? of_bad_tenant : healthy);
            run(1s);
            ASSERT_FALSE(pages());
        }
        EXPECT_GT(std::exchange(dead_, 0), 0);
    }
}

TEST_P(PartialFailureModelTest, BadLuckDelaysNoEventBeyondItsEnd)
{
    for (const std::chrono::seconds gap : {1s, 20s})
        for (const unsigned keys : {10U, 10'000U})
            for (const unsigned percent : {1U, 20U, 50U, 75U}) {
                SCOPED_TRACE(testing::Message() << percent << "% every " << gap.count() << " s on " << keys << " keys");
                unlucky_percent_ = percent;
                for (const WallTime end = now_ + 30min; now_ < end; run(gap))
                    emit(number(keys));
                expect_recovery();
            }
}

TEST_P(PartialFailureModelTest, ABadEventAmongUnluckyOnesStillDies)
{
    unlucky_percent_ = 20;
    emit(0, true);
    for (std::uint64_t key = 1; key < 7200; ++key, run(1s))
        emit(key);
    EXPECT_EQ(dead_, 1);
}

TEST_P(PartialFailureModelTest, ABadTenantNeitherHoldsUpTheOthersNorFillsTheLane)
{
    run_bad_tenant(20min, 30min, 100min);
}

// It takes half a minute: GTEST_ALSO_RUN_DISABLED_TESTS=1 bash test/run unit
TEST_P(PartialFailureModelTest, DISABLED_SoForAWholeDay)
{
    run_bad_tenant(6h, 8h, 10h);
}

TEST_P(PartialFailureModelTest, AProbeFindsAHealthyEventAmongBadKeys)
{
    struct Case {
        std::chrono::milliseconds gap; // between two bad keys
        std::uint64_t key;
        Origin origin;
    };
    std::uint64_t bad_key = 100;
    emit(1, false, of_bad_tenant);
    for (const auto &[gap, key, origin] :
         {Case{1500ms, 2, of_bad_tenant}, Case{100ms, 3, healthy}, Case{100ms, 1, of_bad_tenant},
          Case{100ms, 4, Origin::of("broken", "issues.updated")}}) {
        for (const bool has_written : {false, true}) {
            if (has_written)
                emit(key, false, origin);
            for (const WallTime end = now_ + (has_written ? 1min : 3min); now_ < end; run(gap))
                emit(++bad_key, true, of_bad_tenant);
        }
        ASSERT_EQ(good_left_, 0) << key;
    }
}

} // namespace
} // namespace outbox::relay
