// Dispatcher and Ledger with a fake clock and a fake publisher.
#include "relay/flow/dispatcher.hpp"

#include <gtest/gtest.h>

#include <random>
#include <sstream>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using transport::Message;
using Kind = transport::Outcome::Kind;

// A body is an event id, or an array of them.
std::vector<int> ids_in(const Message &message)
{
    std::vector<int> ids;
    std::istringstream body(message.body.substr(message.body.starts_with('[') ? 1 : 0));
    char separator = 0;
    for (int id = 0; body >> id; body >> separator)
        ids.push_back(id);
    return ids;
}

// Answers everything in flight when it is advanced.
struct FakePublisher : transport::Publisher {
    bool ready() override { return true; }
    void publish(const Message &message, transport::Token token) override { in_flight.emplace_back(&message, token); }
    bool has_runs() const override { return takes_runs; }
    void publish_run(transport::Run run, transport::Token token) override
    {
        runs.emplace_back(std::vector(run.begin(), run.end()), token);
    }
    void flush() override {}
    int socket() const override { return -1; }
    bool wants_write() const override { return false; }
    const transport::Status &status() const override { return open; }
    void advance(const Sink &sink) override
    {
        for (const auto &[message, token] : std::exchange(in_flight, {})) {
            const Kind kind = answer(*message);
            if (kind == Kind::confirmed)
                std::ranges::copy(ids_in(*message), std::back_inserter(delivered));
            sink({kind, token});
        }
        if (!runs_are_stuck)
            for (const auto &[run, token] : std::exchange(runs, {}))
                answer_run(run, token, sink);
    }

    void answer_run(transport::Run run, transport::Token token, const Sink &sink)
    {
        run_lengths.push_back(run.size());
        for (; !run.empty() && answer(*run.front()) == Kind::confirmed; run = run.subspan(1)) {
            delivered.push_back(ids_in(*run.front()).front());
            sink({Kind::confirmed, token});
        }
        if (!run.empty())
            sink({.kind = Kind::interrupted, .token = token, .messages = run.size()});
    }

    std::function<Kind(const Message &)> answer = [](const Message &message) {
        return message.routing_key.starts_with("full") ? Kind::refused : Kind::confirmed;
    };
    std::vector<std::pair<const Message *, transport::Token>> in_flight;
    bool takes_runs = false;
    bool runs_are_stuck = false;
    std::vector<std::pair<std::vector<const Message *>, transport::Token>> runs; // in flight
    std::vector<std::size_t> run_lengths;
    std::vector<int> delivered;
    transport::Status open;
};

class DispatcherTest : public testing::TestWithParam<Body> {
  protected:
    void emit(const std::string &route, int count = 1, OrderingKey key = {}, std::size_t padding = 0)
    {
        while (count-- > 0) {
            const std::string id = std::to_string(log_.size() + 1);
            log_.emplace_back(key, Message{.routing_key = route, .body = id + std::string(padding, ' ')});
            dispatcher_.add(event(std::ssize(log_)), now_.wall);
        }
    }

    // Does all that needs no time to pass.
    void work()
    {
        do {
            dispatcher_.take_outcomes(now_.wall);
            auto due = ledger_.parking().due(1000, now_.wall);
            std::sort(due.begin(), due.end());
            for (const log::EventId id : due)
                ledger_.add_retry(event(id.value));
            dispatcher_.step(now_);
        } while (dispatcher_.in_flight() > 0);
    }

    void run(std::chrono::seconds duration)
    {
        for (; duration > 0s; --duration) {
            work();
            now_ = {now_.steady + 1s, now_.wall + 1s};
        }
    }

    void make_room()
    {
        publisher_.answer = [](const Message &) { return Kind::confirmed; };
    }
    Claim event(std::int64_t id) const
    {
        const auto &[key, message] = log_.at(static_cast<std::size_t>(id - 1));
        return {.id = {id}, .key = key, .bytes = message.body.size(), .message = PooledMessage(message)};
    }

    FlowConfig config_ = [] {
        FlowConfig config;
        config.options.body = GetParam();
        config.max_in_flight = 32;
        config.max_in_flight_bytes = 1'000'000;
        return config;
    }();
    LanePlace place_;
    stats::LaneCounts counts_{};
    int dead_ = 0;
    FakePublisher publisher_;
    Ledger ledger_{config_, place_, counts_,
                   [this](const DeliveryProblem &problem) { dead_ += problem.topic == "dead" ? 1 : 0; }};
    Dispatcher dispatcher_{config_, ledger_, publisher_, counts_};
    Now now_{Dispatcher::Time(1h), WallTime(1000h)};
    std::vector<std::pair<OrderingKey, Message>> log_;
};

INSTANTIATE_TEST_SUITE_P(Bodies, DispatcherTest, testing::Values(Body::envelope, Body::batch));

TEST_P(DispatcherTest, AFullRouteDoesNotDelayOthers)
{
    emit("full", 3000);
    emit("good", 100);
    work();
    EXPECT_EQ(publisher_.delivered.size(), 100U);
    EXPECT_EQ(ledger_.parking().size(), 3000U);
    EXPECT_LE(counts_.refused, 32);
}

TEST_P(DispatcherTest, AnOpenCircuitOnlyProbesAndUsesNoAttempts)
{
    emit("full", 100);
    run(2h);
    EXPECT_LE(counts_.refused, 32 + 5 + 2h / FailurePolicy::longest_probe_wait);
    EXPECT_EQ(dead_, 0);
    make_room();
    run(FailurePolicy::longest_probe_wait + 1s);
    EXPECT_EQ(publisher_.delivered.size(), 100U);
    EXPECT_TRUE(ledger_.parking().circuits().empty());
}

TEST_P(DispatcherTest, AFewKeysUseNoAttemptsEitherWhileOtherRoutesWork)
{
    for (std::uint64_t key = 1; key <= 5; ++key)
        emit("full", 2, key);
    for (int minute = 0; minute < 120; minute++) {
        emit("good");
        run(1min);
    }
    ASSERT_EQ(place_.changes.added().size(), 10U);
    for (const auto &[id, row] : place_.changes.added())
        EXPECT_EQ(row.attempts, 0);
}

TEST_P(DispatcherTest, ManyFullRoutesShareOneProbePerSecondAndRecoverTogether)
{
    for (int route = 0; route < 1000; route++)
        emit("full." + std::to_string(route));
    run(300s);
    EXPECT_LE(counts_.refused, 1000 + 300);
    make_room();
    run(3s);
    EXPECT_EQ(publisher_.delivered.size(), 1000U);
}

TEST_P(DispatcherTest, ASlowConsumerCausesFewerRefusalsThanDeliveries)
{
    if (GetParam() == Body::batch)
        GTEST_SKIP() << "the queue's limit counts messages";
    int room = 0;
    publisher_.answer = [&](const Message &) { return room-- > 0 ? Kind::confirmed : Kind::refused; };
    emit("one", 600, {}, 100);
    for (int second = 0; second < 70; second++) {
        room = 10;
        run(1s);
    }
    EXPECT_EQ(publisher_.delivered.size(), 600U);
    EXPECT_LT(counts_.refused, 300);
    EXPECT_EQ(counts_.republished, counts_.refused);
}

// Its consumer takes two messages a second, and slightly more arrive, at a steady pace, for 75 minutes.
TEST_P(DispatcherTest, AFullQueueThatDrainsSlowlyKillsNothing)
{
    if (GetParam() == Body::batch)
        GTEST_SKIP() << "the queue's limit counts messages";
    int room = 0;
    publisher_.answer = [&](const Message &) { return room > 0 && room-- > 0 ? Kind::confirmed : Kind::refused; };
    for (int tick = 0; tick < 90'000; ++tick) {
        emit("one", tick % 9 == 0 ? 1 : 0);
        room += tick % 10 == 0 ? 1 : 0;
        work();
        now_ = {now_.steady + 50ms, now_.wall + 50ms};
    }
    EXPECT_EQ(dead_, 0);
    EXPECT_GT(publisher_.delivered.size(), 8900U);
}

TEST_P(DispatcherTest, ASingleRefusedEventUsesItsAttemptsAndReleasesItsKey)
{
    emit("full", 1, 7);
    emit("good", 1, 7);
    run(2h);
    EXPECT_EQ(counts_.refused, config_.parking.max_attempts);
    EXPECT_EQ(dead_, 1);
    EXPECT_EQ(publisher_.delivered, std::vector{2});
}

TEST_P(DispatcherTest, SmallMessagesPassLargeOnesThatNeverFit)
{
    publisher_.answer = [](const Message &message) {
        return message.body.size() > 1000 ? Kind::refused : Kind::confirmed;
    };
    emit("one", 40, {}, 2000);
    run(3s);
    emit("one", 100);
    run(30s);
    EXPECT_EQ(publisher_.delivered.size(), 100U);
}

TEST_P(DispatcherTest, ASmallEventThatIsAlwaysRefusedDoesNotKeepTheCircuitOpen)
{
    emit("full");
    emit("full", 100, {}, 50);
    run(3s);
    publisher_.answer = [](const Message &message) {
        return std::ranges::count(ids_in(message), 1) > 0 ? Kind::refused : Kind::confirmed;
    };
    for (int minute = 0; minute < 120; minute++) {
        emit("full", 1, {}, 50);
        run(1min);
    }
    EXPECT_EQ(publisher_.delivered.size(), 220U);
    EXPECT_EQ(dead_, 1);
}

TEST_P(DispatcherTest, GoodEventsKeepPassingARunOfBadOnesOfTheSameSize)
{
    publisher_.answer = [](const Message &message) {
        return std::ranges::min(ids_in(message)) <= 1000 ? Kind::refused : Kind::confirmed;
    };
    emit("one", 1000, {}, 50);
    for (std::size_t round = 1; round <= 10; ++round) {
        run(5s);
        emit("one", 100, {}, 50);
        run(1min);
        ASSERT_EQ(publisher_.delivered.size(), 100 * round);
    }
}

TEST_P(DispatcherTest, ASlowStartDoublesPerRoundTrip)
{
    for (int route = 0; route < 100; route++)
        emit(std::to_string(route));
    dispatcher_.slow_start();
    for (const std::size_t window : {1U, 2U, 4U, 8U, 16U, 32U, 32U}) {
        EXPECT_EQ(dispatcher_.step(now_), WaitReason::publisher);
        EXPECT_EQ(dispatcher_.in_flight(), window);
        dispatcher_.take_outcomes(now_.wall);
    }
}

TEST_P(DispatcherTest, RoutesThatFailAtRandomDeliverEverythingOnceAndInOrder)
{
    std::seed_seq seed{1};
    std::minstd_rand random(seed);
    std::map<std::string, Kind> routes;
    publisher_.answer = [&](const Message &message) { return routes[message.routing_key]; };
    for (int second = 0; second < 1500; second++) {
        routes[std::to_string(random() % 4)] =
            std::array{Kind::confirmed, Kind::confirmed, Kind::refused, Kind::unroutable}[random() % 4];
        for (int count = 0; count < 10; count++)
            emit(std::to_string(random() % 4), 1, random() % 200);
        run(1s);
    }
    make_room();
    run(10min);
    ASSERT_EQ(publisher_.delivered.size(), log_.size());
    std::map<OrderingKey, int> newest;
    for (const int id : publisher_.delivered)
        ASSERT_LT(std::exchange(newest[event(id).key], id), id);
}

class RunTest : public DispatcherTest {
  protected:
    RunTest() { publisher_.takes_runs = true; }

    void expect_once_and_in_order(std::size_t events) const
    {
        ASSERT_EQ(publisher_.delivered.size(), events);
        std::map<OrderingKey, int> newest;
        for (const int id : publisher_.delivered)
            ASSERT_LT(std::exchange(newest[event(id).key], id), id);
    }
};

INSTANTIATE_TEST_SUITE_P(Runs, RunTest, testing::Values(Body::envelope));

using Lengths = std::vector<std::size_t>;

TEST_P(RunTest, ARunFollowsAConfirmAndEndsWithItsRouteOrHalfOfTheWindow)
{
    emit("a", 21, 1);
    emit("b", 5, 1);
    emit("a", 3, 1);
    work();
    EXPECT_EQ(publisher_.run_lengths, (Lengths{16, 4, 5}));
    expect_once_and_in_order(29);
    EXPECT_EQ(counts_.published, 29);
    EXPECT_EQ(counts_.confirmed, 29);
}

TEST_P(RunTest, APublisherWithoutRunsGetsSingleMessages)
{
    publisher_.takes_runs = false;
    emit("a", 20, 1);
    work();
    EXPECT_EQ(publisher_.run_lengths, Lengths());
    expect_once_and_in_order(20);
}

TEST_P(RunTest, AKeyOnABrokenRouteStartsNoRun)
{
    emit("full", 100, 1);
    work();
    EXPECT_EQ(publisher_.run_lengths, Lengths());
}

TEST_P(RunTest, StuckRunsLeaveRoomForOtherKeys)
{
    publisher_.runs_are_stuck = true;
    for (std::uint64_t key = 1; key <= 5; ++key)
        emit("a", 100, key);
    for (int turn = 0; turn < 200; ++turn) {
        dispatcher_.step(now_);
        dispatcher_.take_outcomes(now_.wall);
    }
    EXPECT_EQ(publisher_.delivered.size(), 401U);
}

TEST_P(RunTest, RunsTakeHalfOfTheBytesInFlight)
{
    emit("a", 11, 1, 99'000);
    work();
    EXPECT_EQ(publisher_.run_lengths, (Lengths{5, 5}));
}

TEST_P(RunTest, ARunIsNoLargerThanABurstOfMaxRate)
{
    config_.max_rate = 250;
    emit("a", 11, 1);
    work();
    EXPECT_EQ(publisher_.run_lengths, (Lengths{5, 5}));
}

TEST_P(RunTest, TheRestOfAnInterruptedRunGoesOneByOne)
{
    publisher_.answer = [](const Message &message) { return message.body == "6" ? Kind::unfit : Kind::confirmed; };
    emit("a", 25, 1);
    work();
    EXPECT_EQ(publisher_.run_lengths, (Lengths{16, 8}));
    EXPECT_EQ(dead_, 1);
    expect_once_and_in_order(24);
}

TEST_P(RunTest, MessagesThatFailAtRandomArriveOnceAndInOrder)
{
    std::seed_seq seed{1};
    std::minstd_rand random(seed);
    publisher_.answer = [&](const Message &) { return random() % 40 == 0 ? Kind::unroutable : Kind::confirmed; };
    for (int second = 0; second < 500; second++) {
        emit(std::to_string(random() % 3), static_cast<int>(random() % 30), random() % 5);
        run(1s);
    }
    make_room();
    run(10min);
    EXPECT_GT(publisher_.run_lengths.size(), 100U);
    expect_once_and_in_order(log_.size());
}

} // namespace
} // namespace outbox::relay
