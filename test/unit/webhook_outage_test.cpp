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
            Ids preferred = endpoint.preferred_keys();
            std::ranges::reverse(preferred);
            for (const std::int64_t key : preferred)
                if (keys.size() < limit && !rows_[key].empty() && head(key).next_attempt <= now &&
                    (head(key).attempts == 0 || !endpoint.policy.is_backing_off()) && seen.insert(key).second)
                    keys.push_back(key);
            if (endpoint.policy.probes_oldest())
                collect(std::ranges::prev(later, Search::depth, due_.begin()), later, Search::depth);
            else
                collect(std::reverse_iterator(later), due_.rend(), Search::depth);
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

// What deferred_table.cpp does. An event's ID is its number plus 1.
class List {
  public:
    void write(const Changes &changes, WallTime now)
    {
        for (const auto &[place, ids] : changes.removed)
            for (const std::int64_t id : ids)
                events_.erase(id);
        for (const auto &[place, ids] : changes.appended)
            for (const std::int64_t id : ids)
                events_.try_emplace(events_.end(), id, place.second, now);
    }

    void load(Scheduler &scheduler, const std::function<Delivery(std::int64_t)> &make, WallTime now)
    {
        const Endpoint &endpoint = scheduler.next_to_catch_up();
        const int room = scheduler.room(endpoint);
        const bool scans = room > 0 && endpoint.is_at_max_rows();
        std::set<std::int64_t> queued;
        for (const Delivery &each : endpoint.queue)
            queued.insert(each.event);
        std::vector<Delivery> found;
        for (auto next = events_.upper_bound(scans ? endpoint.scan->event : 0);
             next != events_.end() && std::ssize(found) < room; ++next)
            if (!queued.contains(next->first)) {
                Delivery &delivery = found.emplace_back(make(next->first - 1));
                delivery.event = next->first;
                std::tie(delivery.page, delivery.queued_at) = next->second;
            }
        if (scans)
            scheduler.scanned(1, found, std::ssize(found) < room, now);
        else
            for (Delivery &each : found)
                scheduler.add(std::move(each), now);
        scheduler.took_deferred(1, true);
    }

  private:
    std::map<std::int64_t, std::pair<std::int64_t, WallTime>> events_; // with their page and its time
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
            keys_.push_back(key);
            origins_.push_back(origin);
            scheduler_->add(delivery_of(std::ssize(keys_) - 1), now_);
        }
    }

    // Like emit(), but as the router does it, so that events can wait in the list.
    void write(int keys, int first_key, std::string_view tenant)
    {
        const Origin origin = Origin::of(tenant, "t");
        for (int key = first_key; key < first_key + keys; ++key) {
            keys_.push_back(key);
            origins_.push_back(origin);
            if (!scheduler_->admit(1, {.id = {std::ssize(keys_)}}, now_))
                continue;
            Delivery delivery = delivery_of(std::ssize(keys_) - 1);
            delivery.event = std::ssize(keys_);
            scheduler_->add(std::move(delivery), now_);
        }
    }

    // Another tenant writes 20 events a second, each with a new key. Returns the number of requests.
    int run_beside_others(
        std::chrono::seconds duration, std::string_view tenant = "other",
        const std::function<void()> &each_step = [] {})
    {
        int requests = 0;
        for (int step = 0; step < duration / 50ms; ++step) {
            const int key = first_good_key + static_cast<int>(keys_.size());
            write(1, key, tenant);
            awaited_[key] = now_;
            each_step();
            requests += run(50ms);
        }
        return requests;
    }

    // Of the events of run_beside_others() since the last call, in seconds.
    double longest_wait()
    {
        for (const auto &[key, since] : std::exchange(awaited_, {}))
            longest_wait_ = std::max(longest_wait_, now_ - since);
        return std::chrono::duration<double>(std::exchange(longest_wait_, {})).count();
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
            Changes changes = scheduler_->take_changes();
            list_.write(changes, now_);
            table_.write(std::move(changes), now_);
            if (scheduler_->wants_load())
                table_.load(*scheduler_, now_);
            if (scheduler_->catching_up() > 0)
                list_.load(
                    *scheduler_, [&](std::int64_t event) { return delivery_of(event); }, now_);
            scheduler_->dispatch(now);
            const WallTime next =
                std::min({end, scheduler_->next_deadline(), responses_.empty() ? end : responses_.begin()->first});
            now_ = scheduler_->wants_load() || scheduler_->catching_up() > 0 ? now_ + 5ms : std::max(next, now_ + 1us);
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

    static constexpr int first_good_key = 1'000'000;
    webhook::Config config_{.id = 1, .key = "secret"};
    WallTime now_{1000h};
    std::chrono::milliseconds time_of_success_{1};
    bool transform_fails_ = false;
    bool stores_policy_ = false;
    unsigned unlucky_percent_ = 0; // of all requests
    std::unique_ptr<Scheduler> scheduler_;

  private:
    Delivery delivery_of(std::int64_t event) const
    {
        return {.webhook = 1,
                .key = keys_[event],
                .content = std::make_shared<Content>(Content{.body = std::to_string(event)}),
                .awaits_transform = config_.options.has_transform(),
                .origin = origins_[event]};
    }

    // A lone key that fails three times, before any retry has succeeded, looks like a bad event.
    bool is_unlucky()
    {
        const bool may_look_bad = !policy().has_recovered_lately(now_) && !policy().is_outage() &&
                                  scheduler_->endpoints().at(1).failures >= 2;
        return random_() % 100 < unlucky_percent_ && !may_look_bad;
    }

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
            !is_unlucky()) {
            response = {.status = 200, .duration = time_of_success_};
            for (const std::int64_t event : events) {
                EXPECT_LE(std::exchange(last_of_key_[keys_[event]], event), event);
                if (const auto awaited = awaited_.extract(keys_[event]))
                    longest_wait_ = std::max(longest_wait_, now_ - awaited.mapped());
            }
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
    List list_;
    Ids keys_; // these two: of each event
    std::vector<Origin> origins_;
    std::map<std::int64_t, WallTime> awaited_; // by their key
    WallTime::duration longest_wait_{};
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

// The rows of faults/large_failures.py, with fewer events, a lower limit of rows, and batches of the default size.
class WebhookImport : public WebhookOutage {
  protected:
    WebhookImport()
    {
        config_.options.batch_events = Options{}.batch_events;
        config_.usual_max_rows = 4000;
        restart();
        fail_keys_below(first_good_key);
    }
};

TEST_P(WebhookImport, AFailedImportDelaysNoOtherEventAndIsRetriedSlowly)
{
    write(6000, 0, "importer");
    run_beside_others(12s);
    EXPECT_LT(longest_wait(), 10);
    for (const char *tenant : {"other", "importer"}) {
        EXPECT_LT(run_beside_others(6s, tenant) / 6, GetParam() ? 400 : 200) << "requests a second";
        EXPECT_LT(longest_wait(), 3) << tenant;
    }
}

TEST_P(WebhookImport, NorDoesItDelayTheRetryOfAnotherTenant)
{
    write(3000, 0, "importer");
    run_beside_others(2s);
    unlucky_percent_ = 10;
    run_beside_others(3s);
    unlucky_percent_ = 0;
    run_beside_others(12s);
    EXPECT_LT(longest_wait(), 10);
}

TEST_P(WebhookImport, NorDoesAnImportOfManyTransactions)
{
    int keys = 0;
    run_beside_others(6s, "other", [&] { write(25, std::exchange(keys, keys + 25), "importer"); });
    EXPECT_LT(longest_wait(), 3);
}

TEST_P(WebhookImport, NewEventsAreNotHeldToThePaceOfTheFailingOnesAmongThem)
{
    int keys = 0;
    run_beside_others(15s, "", [&] { write(4, std::exchange(keys, keys + 4), ""); });
    EXPECT_LT(longest_wait(), 3);
}

TEST_P(WebhookImport, RowsThatFailSlowlyDelayNoOtherEvent)
{
    int keys = 0;
    for (const auto duration : {1000ms, 25ms}) {
        fail_keys_below(first_good_key, 500, duration);
        write(200, std::exchange(keys, keys + 200), "importer");
        run_beside_others(20s);
        EXPECT_LT(longest_wait(), 10) << duration.count();
    }
}

TEST_P(WebhookImport, EventsBehindFailingRowsDelayNoOtherAndArriveInOrder)
{
    for (int round = 0; round < 30; ++round)
        write(200, 0, "");
    run_beside_others(12s, "");
    EXPECT_LT(longest_wait(), 10);
    fail_keys_below(0);
    run(6min);
    EXPECT_EQ(state().delivered, 6240);
}

TEST_P(WebhookImport, AnOutageLeavesTheBacklogInTheListAndNoProbeOvertakesItsKey)
{
    fail_keys_below(all);
    write(6000, 0, "");
    for (int minute = 0; minute < 10; ++minute, run(1min))
        write(20, 5990 + minute, "");
    EXPECT_LT(state().backlog, 5100);
    fail_keys_below(0);
    run(90s);
    EXPECT_EQ(state().delivered, 6200);
}

INSTANTIATE_TEST_SUITE_P(Batches, WebhookImport, testing::Bool());
INSTANTIATE_TEST_SUITE_P(Batches, WebhookOutage, testing::Bool());

} // namespace
} // namespace outbox::webhook
