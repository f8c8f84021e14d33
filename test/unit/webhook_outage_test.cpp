// The webhook scheduler in outages and runs of bad events, with a simulated clock, receiver and table.
#include "relay/webhook/scheduler.hpp"

#include <gtest/gtest.h>

#include <climits>
#include <random>
#include <sstream>

namespace outbox::webhook {
namespace {

using namespace std::chrono_literals;
using transport::HttpResponse;
using Ids = std::vector<std::int64_t>;

// What delivery_table.cpp does, for one webhook.
class Table {
  public:
    void write(Changes changes, WallTime now)
    {
        for (const Delivery &each : changes.deleted)
            change(each.key, now, [&](Rows &rows) { rows.erase(each.id); });
        for (const Delivery &each : changes.transformed)
            change(each.key, now, [&](Rows &rows) { rows[each.id] = each; });
        for (auto *deliveries : {&changes.updated, &changes.inserted})
            for (Delivery &each : *deliveries)
                change(each.key, now, [&](Rows &rows) {
                    each.content = each.content ? each.content : rows.at(each.id).content;
                    rows[each.id] = each;
                    if (each.dead)
                        rows.erase(each.id);
                });
        for (const auto &recovery : changes.recovered)
            for (const auto &[place, key] : std::map(due_))
                if (place.first > now && head(key).first_failed_at >= recovery.second)
                    change(key, now, [&](Rows &rows) { rows.begin()->second.next_attempt = now; });
    }

    void load(Scheduler &scheduler, WallTime now)
    {
        const Endpoint &endpoint = scheduler.next_to_refill();
        const auto limit = static_cast<std::size_t>(scheduler.load_size(endpoint));
        const bool wants_untried = endpoint.search.load == Try::first;
        std::set<std::int64_t> seen;
        for (const Delivery &each : endpoint.queue)
            seen.insert(each.key);
        Ids keys;
        const auto collect = [&](auto next, auto end, std::size_t depth) {
            for (; next != end && keys.size() < limit && depth > 0; ++next, --depth)
                if ((!wants_untried || head(next->second).attempts == 0) && seen.insert(next->second).second)
                    keys.push_back(next->second);
        };
        const auto later = due_.upper_bound({now, INT64_MAX});
        if (wants_untried) {
            std::vector<std::pair<int, std::int64_t>> order;
            for (const std::int64_t key : endpoint.search.promising)
                if (!rows_[key].empty())
                    order.emplace(order.begin(), 0, key);
            const auto promising = std::ssize(order);
            for (auto next = std::reverse_iterator(later); next != due_.rend() && order.size() < Search::depth; ++next)
                order.emplace_back(0, next->second);
            if (endpoint.policy.probes_oldest())
                std::reverse(order.begin() + promising, order.end());
            collect(order.begin(), order.end(), SIZE_MAX);
        }
        collect(due_.begin(), later, wants_untried ? Search::depth : SIZE_MAX);
        std::vector<Delivery> found;
        for (const std::int64_t key : keys) {
            auto row = rows_[key].begin();
            for (std::size_t left = limit / keys.size(); left > 0 && row != rows_[key].end(); --left, ++row) {
                found.push_back(row->second);
                found.back().stored = true;
                found.back().in_flight = false;
                found.back().batch_limit = UINT16_MAX;
            }
        }
        std::ranges::sort(found, {}, &Delivery::id);
        const WallTime next = later == due_.end() ? WallTime::max() : later->first.first;
        scheduler.loaded(1, found, found.empty() ? next : WallTime{});
    }

  private:
    using Rows = std::map<std::int64_t, Delivery>;
    Delivery &head(std::int64_t key) { return rows_[key].begin()->second; }

    void change(std::int64_t key, WallTime now, const std::function<void(Rows &)> &apply)
    {
        Rows &rows = rows_[key];
        const std::int64_t old_head = rows.empty() ? 0 : head(key).id;
        if (old_head != 0)
            due_.erase({head(key).next_attempt, old_head});
        apply(rows);
        if (rows.empty())
            return;
        if (old_head != 0 && head(key).id > old_head)
            head(key).next_attempt = now;
        due_[{head(key).next_attempt, head(key).id}] = key;
    }

    std::unordered_map<std::int64_t, Rows> rows_;
    std::map<std::pair<WallTime, std::int64_t>, std::int64_t> due_;
};

// The parameter says whether the webhook sends batches. The body of an event is its number, from 0.
class WebhookOutage : public testing::TestWithParam<bool>, public transport::HttpClient {
  protected:
    WebhookOutage()
    {
        config_.options.body = GetParam() ? relay::Body::batch : relay::Body::payload;
        config_.options.batch_events = 500;
        restart();
    }

    const State &state() const { return scheduler_->endpoints().at(1).state; }

    const FailurePolicy &policy() const { return scheduler_->endpoints().at(1).policy; }

    // Catalogs before 1.6 do not store the policy.
    void restart()
    {
        State stored = scheduler_ ? state() : State{};
        stored.policy = stores_policy_ && scheduler_ ? policy().save() : Ids();
        responses_.clear();
        scheduler_ = std::make_unique<Scheduler>(*this, 512, counts_);
        scheduler_->configure(config_, stored, now_);
    }

    void emit(int keys, int first_key = 0, Origin origin = {})
    {
        for (int key = first_key; key < first_key + keys; ++key) {
            scheduler_->add({.webhook = 1,
                             .key = key,
                             .content = std::make_shared<Content>(Content{.body = std::to_string(keys_.size())}),
                             .awaits_transform = config_.options.has_transform(),
                             .origin = origin},
                            now_);
            keys_.push_back(key);
        }
    }

    void fail_keys_below(std::int64_t key, int status = 500, std::chrono::milliseconds duration = 1ms)
    {
        bad_keys_ = key;
        failure_ = {.status = status, .duration = duration};
    }

    // Returns the number of requests and failed transforms.
    int run(WallTime::duration duration)
    {
        tries_ = 0;
        for (const WallTime end = now_ + duration; now_ < end;) {
            const Now now{transport::Clock::time_point(now_.time_since_epoch()), now_};
            scheduler_->take_responses(now);
            scheduler_->dispatch(now);
            if (now_ >= scheduler_->next_transform())
                transform();
            table_.write(scheduler_->take_changes(), now_);
            if (scheduler_->wants_load())
                table_.load(*scheduler_, now_);
            scheduler_->dispatch(now);
            const WallTime next =
                std::min({end, scheduler_->next_deadline(), responses_.empty() ? end : responses_.begin()->first});
            now_ = scheduler_->wants_load() ? now_ + 5ms : std::max(next, now_ + 1us);
        }
        return tries_;
    }

    // The failures must have been set up.
    void expect_harmless_outage(std::chrono::hours length)
    {
        emit(40);
        emit(40);
        run(1min);
        for (int hour = 0; hour < length.count(); ++hour) {
            emit(20, 20 * hour);
            for (int turn = 0; turn < 3; ++turn) {
                ASSERT_LE(run(20s), 20);
                restart();
            }
            ASSERT_LE(run(59min), 150);
        }
        EXPECT_NE(state().outage_since, WallTime{});
        fail_keys_below(0);
        transform_fails_ = false;
        EXPECT_LE(run(90s), GetParam() ? 20 : INT_MAX);
        EXPECT_EQ(state().delivered, std::ssize(keys_));
    }

    webhook::Config config_{.id = 1, .key = "secret"};
    WallTime now_{1000h};
    std::chrono::milliseconds time_of_success_{1};
    bool transform_fails_ = false;
    bool stores_policy_ = false;
    unsigned unlucky_percent_ = 0; // of all requests
    std::unique_ptr<Scheduler> scheduler_;

  private:
    void transform()
    {
        relay::TransformResults results;
        for (const auto &[options, envelope, name] : scheduler_->begin_transforms(now_))
            if (transform_fails_)
                results.failure.emplace();
            else
                results.bodies.push_back({std::string(envelope)});
        tries_ += results.failure ? 1 : 0;
        scheduler_->end_transforms(std::move(results), now_, now_);
    }

    void post(transport::HttpRequest request, transport::Token token) override
    {
        ++tries_;
        Ids events;
        std::istringstream body(request.body->substr(GetParam() ? 1 : 0));
        for (std::int64_t event = 0; body >> event; body.ignore())
            events.push_back(event);
        HttpResponse response = failure_;
        if (std::ranges::all_of(events, [&](std::int64_t event) { return keys_[event] >= bad_keys_; }) &&
            random_() % 100 >= unlucky_percent_) {
            response = {.status = 200, .duration = time_of_success_};
            for (const std::int64_t event : events)
                EXPECT_LE(std::exchange(last_of_key_[keys_[event]], event), event);
        }
        response.token = token;
        responses_.emplace(now_ + response.duration, response);
    }

    std::vector<HttpResponse> advance() override
    {
        std::vector<HttpResponse> arrived;
        while (!responses_.empty() && responses_.begin()->first <= now_)
            arrived.push_back(responses_.extract(responses_.begin()).mapped());
        return arrived;
    }

    int socket() const override { return -1; }
    transport::Clock::time_point next_deadline() const override { return {}; }

    stats::LaneCounts counts_{};
    Table table_;
    Ids keys_; // of each event
    std::map<std::int64_t, std::int64_t> last_of_key_;
    std::multimap<WallTime, HttpResponse> responses_;
    std::int64_t bad_keys_ = 0;
    HttpResponse failure_;
    int tries_ = 0;
    std::mt19937 random_{std::mt19937::default_seed + GetParam()};
};

constexpr std::int64_t all = INT64_MAX;

TEST_P(WebhookOutage, AnOutageKillsNothingCostsLittleAndEndsByItself)
{
    for (const int status : {500, 400, 401, 404, 429, 503, 0}) {
        SCOPED_TRACE(status);
        stores_policy_ = !stores_policy_;
        fail_keys_below(all, status);
        expect_harmless_outage(status == 500 ? 24h : 1h);
    }
}

TEST_P(WebhookOutage, SoDoTimeouts)
{
    fail_keys_below(all, 0, 15s);
    expect_harmless_outage(2h);
}

TEST_P(WebhookOutage, SoDoesATransformThatFailsForEverything)
{
    config_.options.transform.function = "f";
    restart();
    transform_fails_ = true;
    expect_harmless_outage(2h);
}

TEST_P(WebhookOutage, BatchesAreFewDuringAnOutageAndWholeAfterIt)
{
    fail_keys_below(all);
    emit(2000);
    EXPECT_LE(run(30s), GetParam() ? 300 : 3000);
    fail_keys_below(0);
    EXPECT_LE(run(30s), GetParam() ? 6 : 2000);
    EXPECT_EQ(state().delivered, 2000);
}

TEST_P(WebhookOutage, AKeyThatFailedAloneAtFirstIsAlsoSentWhenItEnds)
{
    fail_keys_below(all);
    emit(1);
    run(1h);
    restart();
    run(10h);
    EXPECT_EQ(state().outage_since, WallTime{});
    restart();
    emit(1, 1);
    run(1min);
    fail_keys_below(0);
    run(90s);
    EXPECT_EQ(state().delivered, 2);
}

TEST_P(WebhookOutage, TheSuccessOfAnEarlierRequestDoesNotEndIt)
{
    emit(2000);
    run(1min);
    time_of_success_ = 2s;
    emit(1, 10);
    run(1s);
    fail_keys_below(all);
    emit(3);
    run(1h);
    fail_keys_below(0);
    run(90s);
    EXPECT_EQ(state().backlog, 0);
}

TEST_P(WebhookOutage, IfMostEventsFailNoneDiesAndAllArriveAfterTheRepair)
{
    stores_policy_ = true;
    fail_keys_below(9);
    for (int hour = 1; hour <= 80; ++hour) {
        emit(9);
        emit(1, 9);
        ASSERT_LE(run(1h), 400);
        ASSERT_TRUE(policy().mostly_fails());
        ASSERT_EQ(state().delivered, hour);
        restart();
    }
    fail_keys_below(0);
    run(90s);
    EXPECT_EQ(state().delivered, 800);
}

TEST_P(WebhookOutage, BadLuckDelaysNoEventBeyondItsEnd)
{
    for (const int status : {500, 502})
        for (const auto &[keys, steps] : {std::pair(10, 25), std::pair(10, 400), std::pair(3, 10), std::pair(1, 400)}) {
            SCOPED_TRACE(testing::Message() << status << ", " << keys << " keys, " << steps << " steps");
            fail_keys_below(0, status);
            unlucky_percent_ = 50;
            for (int step = 0; step < steps; ++step, run(1600ms))
                emit(keys);
            unlucky_percent_ = 0;
            run(90s);
            EXPECT_EQ(state().backlog, 0);
            run(24h);
        }
}

TEST_P(WebhookOutage, TheExtraTriesOfALargeBacklogNeitherFloodNorDelayTheRecovery)
{
    fail_keys_below(100'000);
    int requests = 0;
    for (int step = 0; step < 1200; ++step) {
        emit(3, 3 * step);
        emit(2, 100'000 + 2 * step);
        requests = run(250ms) + (step > 1000 ? requests : 0);
    }
    EXPECT_LE(requests / 50, 100) << "a second, for 20 new events";
    fail_keys_below(0);
    run(90s);
    EXPECT_EQ(state().backlog, 0);
}

TEST_P(WebhookOutage, RequestsThatHangForSomeEventsDoNotHoldUpTheOthers)
{
    if (GetParam())
        GTEST_SKIP() << "a batch hangs with all of its events";
    fail_keys_below(1000, 0, 15s);
    emit(10, 1000);
    run(1s);
    for (int step = 1; step <= 200; ++step) {
        emit(step % 4 == 0 ? 1 : 0, step);
        emit(1, 2000 + step);
        run(4s);
        ASSERT_EQ(state().delivered, 10 + step);
    }
}

TEST_P(WebhookOutage, AnExplicitScheduleGetsNoExtraTries)
{
    config_.options.has_own_schedule = true;
    config_.options.retry_schedule = {5, 300};
    restart();
    fail_keys_below(9);
    emit(9);
    run(10s);
    for (int step = 0; step < 12; ++step, run(30s))
        emit(1, 9);
    EXPECT_EQ(state().dead, 9);
}

TEST_P(WebhookOutage, AProbeFindsAnotherTenantAmongBadKeys)
{
    fail_keys_below(100'000);
    for (int key = 0; key < 2400; ++key, run(100ms)) {
        emit(1, key, Origin::of("broken", "t"));
        if (key == 1800)
            emit(1, 100'000, Origin::of("acme", "t"));
    }
    EXPECT_EQ(state().delivered, 1);
}

TEST_P(WebhookOutage, RetryNowEndsTheWait)
{
    fail_keys_below(all);
    emit(5);
    run(1h);
    while (run(1s) == 0)
        continue;
    fail_keys_below(0);
    State changed = state();
    changed.not_before = {};
    scheduler_->configure(config_, changed, now_);
    run(1s);
    EXPECT_EQ(state().delivered, 5);
}

TEST_P(WebhookOutage, ARunOfBadEventsHoldsNoGoodOneForLong)
{
    fail_keys_below(1000, 500, 90ms);
    emit(1000);
    for (int good = 1; good <= 40; ++good) {
        emit(1, 1000);
        run(10s);
        ASSERT_EQ(state().delivered, good);
    }
}

TEST_P(WebhookOutage, SlowFailuresAndNewEventsTakeTurns)
{
    fail_keys_below(20, 500, 1s);
    emit(20);
    for (int round = 1; round <= 60; ++round) {
        emit(10, 1000);
        run(GetParam() ? 10s : 5s); // each split of a batch is a failure too
        ASSERT_EQ(state().delivered, 10 * round);
    }
}

TEST_P(WebhookOutage, OneBadEventDiesAloneAndTheWebhookIsNotFailing)
{
    fail_keys_below(1);
    emit(300, 1);
    emit(1);
    emit(300, 301);
    EXPECT_LE(run(1s), GetParam() ? 25 : 601);
    EXPECT_EQ(state().delivered, 600);
    restart();
    EXPECT_LE(run(72h), 9);
    EXPECT_EQ(state().failing_since, WallTime{});
    EXPECT_EQ(state().dead, 0);
    run(24h);
    EXPECT_EQ(state().dead, 1);
}

INSTANTIATE_TEST_SUITE_P(Batches, WebhookOutage, testing::Bool());

} // namespace
} // namespace outbox::webhook
