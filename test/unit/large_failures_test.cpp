// The rows of faults/large_failures.py on a simulated clock, for a handler and for a broker. The ledger and the
// dispatcher are real. The log, the table and the loop around them are a model of relay/lane.
#include "relay/flow/dispatcher.hpp"
#include "relay/flow/slow_turns.hpp"

#include <gtest/gtest.h>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using Kind = transport::Outcome::Kind;
using log::EventId;

// It keeps the messages in flight, for the test to answer.
struct Broker : transport::Publisher {
    bool ready() override { return true; }
    void publish(const transport::Message & /*message*/, transport::Token token) override { sent.push_back(token); }
    void flush() override {}
    int socket() const override { return -1; }
    bool wants_write() const override { return false; }
    const transport::Status &status() const override { return open; }
    void advance(const Sink &sink) override { std::ranges::for_each(std::exchange(answers, {}), sink); }

    std::vector<Seq> sent;
    std::vector<transport::Outcome> answers;
    transport::Status open;
};

class LargeFailureTest : public testing::TestWithParam<std::tuple<Kind, std::size_t>> {
  protected:
    struct Event {
        std::uint64_t key;
        std::uint32_t tenant;
        bool is_bad;
        WallTime written_at;
    };
    static constexpr std::uint32_t importer = 1;
    static constexpr std::size_t chunk = 1000;

    static Kind refusal() { return std::get<0>(GetParam()); }
    static std::size_t max_parked() { return std::get<1>(GetParam()); }

    void start(int max_attempts = AttemptLimit::default_attempts)
    {
        config_.max_in_flight = chunk;
        config_.max_in_flight_bytes = SIZE_MAX;
        config_.parking = {.max_parked = max_parked(), .max_attempts = max_attempts};
        ledger_.emplace(config_, place_, counts_, [this](const DeliveryProblem &it) { dead_ += it.topic == "dead"; });
        dispatcher_.emplace(config_, *ledger_, broker_, counts_);
    }
    void SetUp() override { start(); }

    void write_in_bulk(std::size_t events, std::size_t keys, bool is_bad = true)
    {
        for (std::size_t number = 0; number < events; ++number)
            log_.push_back({next_key_ + number % keys, importer, is_bad, WallTime::max()});
        next_key_ += keys;
    }

    // Returns the longest wait of the events that the other tenants write meanwhile, 20 a second.
    WallTime::duration run(WallTime::duration time)
    {
        longest_wait_ = {};
        began_ = now_;
        for (const WallTime end = now_ + time; now_ < end;) {
            for (; next_write_ <= now_; next_write_ += 50ms) {
                const std::uint32_t tenant = has_tenants_ ? 2 + static_cast<std::uint32_t>(next_key_ % 5) : importer;
                log_.push_back({next_key_++, tenant, false, next_write_});
                waiting_.insert(next_write_);
            }
            read();
            if (!(refusal() == Kind::refused ? publish() : call()))
                now_ += 10ms;
        }
        const auto oldest = waiting_.lower_bound(began_);
        return std::max(longest_wait_, oldest == waiting_.end() ? 0s : now_ - *oldest);
    }

    Parking &parking() { return ledger_->parking(); }
    const Event &event(EventId id) const { return log_.at(static_cast<std::size_t>(id.value - 1)); }
    Claim claim(EventId id) const
    {
        return {.id = id,
                .key = event(id).key,
                .bytes = 300,
                .origin = {event(id).tenant},
                .message = PooledMessage(transport::Message{.routing_key = "route"})};
    }

    void write_changes()
    {
        for (const auto *rows : {&place_.changes.added(), &place_.changes.changed()})
            for (const auto &[id, row] : *rows) {
                auto &stored = table_[{*row.key, id}] = row;
                stored.origin = {event(id).tenant};
                if (row.dead)
                    table_.erase({*row.key, id});
            }
        for (const EventId id : place_.changes.removed())
            table_.erase({event(id).key, id});
        place_.changes.clear();
    }

    bool has_rows(std::uint64_t key) const
    {
        const auto row = table_.lower_bound({key, {}});
        return row != table_.end() && row->first.first == key;
    }

    void swap_entries()
    {
        parking().shed(ledger_->claims());
        std::set<std::uint64_t> keys = parking().wanted_keys();
        if (parking().has_rows_on_disk() && !table_.empty() && (now_ >= walk_at_ || parking().entries() < chunk)) {
            walk_at_ = now_ + 1s;
            for (std::size_t step = 0; step < max_parked() / 100; ++step) {
                const auto row = table_.lower_bound({walked_to_ + 1, {}});
                walked_to_ = (row == table_.end() ? table_.begin() : row)->first.first;
                if (!parking().knows(walked_to_))
                    keys.insert(walked_to_);
            }
        }
        for (const std::uint64_t key : keys) {
            std::size_t left = 1 + std::max<std::size_t>(chunk / keys.size(), 1);
            for (auto row = table_.lower_bound({key, {}}); left > 0 && row != table_.end() && row->first.first == key;
                 ++row, --left)
                parking().take_from_disk(row->second, now_);
            parking().end_rows(key, left == 0);
        }
    }

    void read()
    {
        write_changes();
        swap_entries();
        std::vector<EventId> due = parking().due(chunk, now_);
        std::ranges::sort(due);
        for (const EventId id : due)
            ledger_->add_retry(claim(id));
        if (const auto id = ledger_->take_delivered_probe())
            ahead_ = *id;
        if (ledger_->has_probe() || ledger_->claims().unsettled() >= max_parked() / 5)
            return;
        if (parking().full() && ahead_.value <= read_) {
            if (now_ >= probe_at_ && read_ < std::ssize(log_) && log_.back().written_at != WallTime::max()) {
                ledger_->add_probe(claim({std::ssize(log_)}));
                probe_at_ = now_ + 1s;
            }
            return;
        }
        for (const std::int64_t end = std::min(read_ + 1000, std::ssize(log_)); read_ < end; now_ += 20us) {
            const EventId id{++read_};
            if (const std::uint64_t key = event(id).key;
                parking().has_rows_on_disk() && !parking().knows(key) && has_rows(key))
                parking().expect_rows(key);
            if (id != ahead_)
                ledger_->add(claim(id), now_);
        }
        most_entries_ = std::max(most_entries_, parking().entries());
    }

    std::vector<Seq> next_batch()
    {
        Claims &claims = ledger_->claims();
        for (const Seq seq :
             claims.find_at_rest([](const Claim &) { return true; }, parking().circuits().any_open() ? SIZE_MAX : 0))
            if (claims.is_at_rest(seq) && ledger_->route_is_held(seq))
                ledger_->hold_back(seq, now_);
        const auto is_untried = [&](const Claim &each) { return !ledger_->has_failed(each); };
        std::vector<Seq> batch;
        if (turns_.is_turn_of_newest(now_))
            batch = claims.newest_keys(is_untried, chunk);
        else if (failure_time_ > 10ms &&
                 parking().circuits().policy(Circuits::function).turn() == FailurePolicy::Try::first)
            batch = claims.find_at_rest(is_untried, chunk);
        return batch.empty() ? claims.find_at_rest([](const Claim &) { return true; }, chunk) : batch;
    }

    bool will_fail(EventId id) const { return is_down_ || (event(id).is_bad && !is_repaired_); }

    // A confirm waits for the broker's disk, and a refusal does not. False: nothing was answered.
    bool publish()
    {
        dispatcher_->step({{}, now_});
        for (const Seq seq : std::exchange(broker_.sent, {}))
            in_flight_.emplace(now_ + (will_fail(ledger_->claims()[seq].id) ? 1ms : confirm_time_), seq);
        const auto end = in_flight_.upper_bound(now_);
        for (auto each = in_flight_.begin(); each != end; ++each) {
            const Seq seq = each->second;
            const EventId id = ledger_->claims()[seq].id;
            broker_.answers.push_back({will_fail(id) ? Kind::refused : Kind::confirmed, seq});
            if (will_fail(id))
                ++failures_;
            else
                note_delivery(id);
        }
        in_flight_.erase(in_flight_.begin(), end);
        const bool has_answers = !broker_.answers.empty();
        dispatcher_->take_outcomes(now_);
        return has_answers;
    }

    // Handles events up to the first failure. False: there were none.
    bool call()
    {
        const std::vector<Seq> batch = next_batch();
        for (const Seq seq : batch) {
            const Claim &taken = ledger_->claims()[seq];
            const bool fails = will_fail(taken.id);
            const WallTime began = std::exchange(now_, now_ + (fails ? failure_time_ : 20us));
            if (fails && !ledger_->has_failed(taken))
                turns_.first_try_failed(began, now_);
            else if (fails)
                turns_.leave_out(began, now_);
            else
                note_delivery(taken.id);
            ledger_->claims().published(seq);
            ledger_->apply({fails ? refusal() : Kind::confirmed, seq}, {&seq, 1}, now_);
            failures_ += fails ? 1 : 0;
            if (fails) {
                parking().pace().failure_took(failure_time_);
                break;
            }
        }
        return !batch.empty();
    }

    void note_delivery(EventId id)
    {
        ledger_->function_succeeded(now_);
        ASSERT_LT(std::exchange(newest_[event(id).key], id), id) << "out of order, or twice";
        is_in_log_order_ &= std::exchange(last_delivered_, id) < id;
        ++delivered_;
        if (const WallTime written_at = event(id).written_at; waiting_.erase(written_at) > 0 && written_at >= began_)
            longest_wait_ = std::max(longest_wait_, now_ - written_at);
    }

    void expect_recovery()
    {
        is_down_ = false;
        is_repaired_ = true;
        next_write_ = WallTime::max();
        for (int left = 36; left > 0 && delivered_ < log_.size(); --left)
            run(10s);
        EXPECT_EQ(delivered_, log_.size());
        EXPECT_EQ(dead_, 0);
    }

    FlowConfig config_;
    LanePlace place_;
    stats::LaneCounts counts_{};
    std::optional<Ledger> ledger_;
    Broker broker_;
    std::optional<Dispatcher> dispatcher_;
    std::multimap<WallTime, Seq> in_flight_; // by the time of the answer
    SlowTurns turns_;
    std::vector<Event> log_;
    std::map<std::pair<std::uint64_t, EventId>, ParkedRow> table_;
    std::unordered_map<std::uint64_t, EventId> newest_;
    std::set<WallTime> waiting_;
    WallTime now_{1000h};
    WallTime next_write_ = now_;
    WallTime began_, walk_at_, probe_at_;
    WallTime::duration failure_time_ = 1ms;
    WallTime::duration confirm_time_ = 20ms;
    WallTime::duration longest_wait_{};
    EventId ahead_, last_delivered_;
    std::int64_t read_ = 0;
    std::uint64_t next_key_ = 1, walked_to_ = 0;
    std::size_t most_entries_ = 0, delivered_ = 0;
    int failures_ = 0, dead_ = 0;
    bool has_tenants_ = true, is_down_ = false, is_repaired_ = false, is_in_log_order_ = true;
};

const auto handler_and_broker = testing::Values(Kind::failed, Kind::refused);
INSTANTIATE_TEST_SUITE_P(LowLimit, LargeFailureTest, testing::Combine(handler_and_broker, testing::Values(5000U)));
// With 400,000 and a million events, it takes minutes: GTEST_ALSO_RUN_DISABLED_TESTS=1 bash test/run unit
INSTANTIATE_TEST_SUITE_P(DISABLED_DefaultLimit, LargeFailureTest,
                         testing::Combine(handler_and_broker, testing::Values(ParkingRules().max_parked)));

TEST_P(LargeFailureTest, AFailedImportDelaysNobodyAndIsRetriedSlowly)
{
    write_in_bulk(40'000, 40'000);
    for (const bool has_tenants : {false, true}) {
        has_tenants_ = has_tenants;
        run(1min);
        failures_ = 0;
        EXPECT_LT(run(2min), 10s);
        EXPECT_LT(failures_, 55 * 120);
    }
}

TEST_P(LargeFailureTest, AnImportBeyondMaxParkedStaysOnDisk)
{
    write_in_bulk(4 * max_parked(), 4 * max_parked());
    run(1min);
    EXPECT_LT(run(2min), 10s);
    EXPECT_LE(most_entries_, max_parked() + 2 * chunk);
    expect_recovery();
}

TEST_P(LargeFailureTest, GoodEventsAmongTheFailingOnesAreFound)
{
    confirm_time_ = 100ms;
    for (int second = 0; second < 60; ++second) {
        write_in_bulk(500, 500);
        run(1s);
        ASSERT_LT(now_ - (waiting_.empty() ? now_ : *waiting_.begin()), 10s) << second;
    }
}

TEST_P(LargeFailureTest, SlowFailuresLeaveTimeForTheNewestKeys)
{
    if (refusal() == Kind::refused)
        GTEST_SKIP() << "a broker refuses a message immediately";
    failure_time_ = 1s;
    write_in_bulk(200, 200);
    EXPECT_LT(run(10min), 10s);
}

TEST_P(LargeFailureTest, EventsBehindFailingOnesWaitOnDiskAndArriveInOrder)
{
    write_in_bulk(10 * max_parked(), 200);
    run(1min);
    for (const auto time : {20ms, 100ms}) { // the second is longer than the time between two good events
        confirm_time_ = time;
        EXPECT_LT(run(2min), 10s) << time.count();
    }
    EXPECT_LE(most_entries_, max_parked() + 2 * chunk);
    expect_recovery();
}

TEST_P(LargeFailureTest, AnOutageKillsNothingAndLeavesTheBacklogInTheLog)
{
    start(3);
    is_down_ = true;
    write_in_bulk(3 * max_parked() / 2, 3 * max_parked() / 2, false);
    run(2min);
    EXPECT_LE(table_.size(), max_parked() + chunk);
    EXPECT_TRUE(parking().circuits().policies().at(0).policy.is_outage());
    expect_recovery();
}

TEST_P(LargeFailureTest, OneBadEventDiesAtItsLimitAndKeepsTheOrderOfTheOthers)
{
    start(3);
    failure_time_ = 1s;
    write_in_bulk(1, 1);
    write_in_bulk(max_parked(), max_parked(), false);
    run(1min);
    EXPECT_EQ(std::pair(dead_, failures_), std::pair(1, 3));
    EXPECT_TRUE(is_in_log_order_);
}

// With pipelined ordering, that claim may overtake it, and only an entry can be marked as late.
TEST(ParkingMemoryTest, AnEventBeforeAClaimOfItsKeyStaysInMemory)
{
    ParkedChanges changes;
    Parking parking({.max_parked = 1000}, changes);
    for (std::int64_t id = 1; id <= 1200; ++id)
        parking.put_behind({{id}, id <= 1100 ? 1U : 2U, "route"}, {});
    Claims claims({}, Ordering::pipelined);
    claims.add({.id = {1150}, .key = 2});
    parking.shed(claims);
    EXPECT_EQ(std::pair(parking.entries(), parking.size()), std::pair(std::size_t{900}, std::size_t{1200}));
    EXPECT_TRUE(parking.contains({1149}));
    EXPECT_FALSE(parking.contains({1151}));
}

} // namespace
} // namespace outbox::relay
