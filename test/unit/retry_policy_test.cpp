// The webhook retry policy, with a fake clock.
#include "relay/webhook/retry_policy.hpp"

#include <gtest/gtest.h>

#include <cstdlib>
#include <numeric>
#include <random>

namespace outbox::webhook {
namespace {

using namespace std::chrono_literals;
using transport::HttpResponse;

// An endpoint whose deliveries have a key each, and are tried as soon as the policy allows.
struct Simulation {
    struct Pending {
        Delivery delivery;
        std::optional<WallTime> first_failure;
        bool another_succeeded = false; // since then
    };

    explicit Simulation(std::vector<int> schedule) { endpoint.config.options.retry_schedule = std::move(schedule); }

    void add()
    {
        ++last_id;
        pending.push_back({.delivery = {.id = last_id, .key = last_id, .next_attempt = now}});
        ++endpoint.state.backlog;
    }

    Pending &next()
    {
        Pending &due =
            *std::ranges::min_element(pending, {}, [](const Pending &each) { return each.delivery.next_attempt; });
        now = std::max({now, due.delivery.next_attempt, endpoint.state.not_before}) + 1001us;
        return due;
    }

    // Returns the delivery as the response has left it.
    Pending answer(Pending &tried, const HttpResponse &response)
    {
        if (response.succeeded()) {
            apply_success(endpoint, now);
            for (Pending &each : pending)
                each.another_succeeded = each.first_failure.has_value();
        } else {
            tried.first_failure = tried.first_failure.value_or(now);
            apply_failure(endpoint, tried.delivery, response, now);
        }
        Pending result = tried;
        if (response.succeeded() || result.delivery.dead)
            endpoint.state.backlog -= static_cast<std::int64_t>(
                std::erase_if(pending, [&](const Pending &each) { return each.delivery.id == result.delivery.id; }));
        return result;
    }

    Endpoint endpoint;
    std::vector<Pending> pending;
    WallTime now{1000h};
    std::int64_t last_id = 0;
};

bool is_permanent(int status)
{
    return status == 400 || status == 413 || status == 422;
}

struct Ends {
    int dead = 0;
    int disabled = 0;
};

void run_random_receiver(std::mt19937 &random, Ends &ends)
{
    const auto pick = [&](std::initializer_list<int> values) { return values.begin()[random() % values.size()]; };
    std::chrono::seconds total{};
    const auto new_schedule = [&] {
        std::vector<int> schedule(1 + random() % 5);
        std::ranges::generate(schedule, [&] { return pick({1, 5, 300, 7200}); });
        total = std::chrono::seconds(std::reduce(schedule.begin(), schedule.end()));
        return schedule;
    };
    const unsigned success_percent = pick({0, 2, 30});
    const unsigned arrival_percent = pick({0, 5, 40});
    Simulation simulation(new_schedule());
    for (int step = 0; step < 200 && simulation.endpoint.active(); ++step) {
        if (simulation.pending.empty() || random() % 100 < arrival_percent)
            simulation.add();
        if (random() % 50 == 0)
            simulation.endpoint.config.options.retry_schedule = new_schedule();
        const HttpResponse response{.status = random() % 100 < success_percent
                                                  ? 200
                                                  : pick({0, 301, 400, 401, 404, 413, 422, 429, 500, 502, 503, 504}),
                                    .retry_after = std::chrono::seconds(pick({0, 0, 0, -5, 1, 300, 1'000'000}))};
        const Simulation::Pending result = simulation.answer(simulation.next(), response);
        if (result.delivery.dead) {
            ++ends.dead;
            ASSERT_GE(simulation.now - result.first_failure.value(), total);
            ASSERT_TRUE(is_permanent(response.status) || result.another_succeeded);
        }
    }
    if (!simulation.endpoint.active()) {
        ++ends.disabled;
        ASSERT_GT(simulation.last_id, 1);
        ASSERT_GE(simulation.now - simulation.endpoint.state.failing_since, total);
    }
}

TEST(RetryPolicy, WhateverAReceiverAnswersNoEventDiesEarlyOrOfAnOutage)
{
    const char *given = std::getenv("SEED");
    const unsigned seed = given != nullptr ? std::stoul(given) : 1;
    SCOPED_TRACE("SEED=" + std::to_string(seed));
    std::mt19937 random(seed);
    Ends ends;
    for (int run = 0; run < 2000 && !HasFailure(); ++run)
        run_random_receiver(random, ends);
    EXPECT_GT(ends.dead, 200);
    EXPECT_GT(ends.disabled, 200);
}

TEST(RetryPolicy, AShortOutageAfterOneEventHasFailedForLongDisablesNothing)
{
    Simulation simulation({100, 100});
    simulation.add();
    for (int attempt = 0; attempt < 10; ++attempt)
        simulation.answer(simulation.next(), {.status = 500});
    simulation.add();
    simulation.add();
    for (int attempt = 0; attempt < 2; ++attempt)
        simulation.answer(simulation.next(), {.status = 503});
    EXPECT_TRUE(simulation.endpoint.active());
    EXPECT_EQ(simulation.pending.size(), 3U);
}

TEST(RetryPolicy, ALoneEventProbesAnUnavailableReceiverForTheSumOfItsSchedule)
{
    for (const HttpResponse &response :
         {HttpResponse{}, {.duration = 15s, .sent_nothing = true}, {.status = 502}, {.status = 503}, {.status = 504}}) {
        Simulation simulation({5, 300, 1800});
        simulation.add();
        const auto fail = [&] {
            const WallTime due = simulation.answer(simulation.next(), response).delivery.next_attempt;
            return due - simulation.now;
        };
        const WallTime began = simulation.now;
        while (simulation.now - began < 2000s)
            ASSERT_LE(fail(), 33s) << response.status;
        simulation.now = began + 2200s;
        EXPECT_GE(fail(), 300s);
        EXPECT_GE(fail(), 1800s);
        EXPECT_TRUE(simulation.endpoint.active());
    }
}

TEST(RetryPolicy, ALoneEventThatMayBeAtFaultKeepsItsSchedule)
{
    for (const HttpResponse &response : {HttpResponse{.status = 500}, {.duration = 15s}, {.ends_sender = true}}) {
        Simulation simulation({5, 300, 1800});
        simulation.add();
        simulation.answer(simulation.next(), response);
        const WallTime due = simulation.answer(simulation.next(), response).delivery.next_attempt;
        EXPECT_GE(due - simulation.now, 300s);
    }
}

TEST(RetryPolicy, AnEndpointThatCallsEveryEventInvalidIsDisabledWithItsBacklog)
{
    Simulation simulation({100, 100});
    for (int event = 0; event < 5; ++event)
        simulation.add();
    for (int attempt = 0; attempt < 100 && simulation.endpoint.active(); ++attempt)
        simulation.answer(simulation.next(), {.status = 400});
    EXPECT_FALSE(simulation.endpoint.active());
    EXPECT_EQ(simulation.pending.size(), 5U);
}

} // namespace
} // namespace outbox::webhook
