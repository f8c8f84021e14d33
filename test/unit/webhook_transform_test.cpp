// How the webhook scheduler shares the lane between transforms and requests, with a fake clock.
#include "relay/webhook/retry_policy.hpp"
#include "relay/webhook/scheduler.hpp"

#include <gtest/gtest.h>

namespace outbox::webhook {
namespace {

using namespace std::chrono_literals;

// Answers each request immediately.
struct FakeHttp : transport::HttpClient {
    void post(transport::HttpRequest /*request*/, transport::Token token) override
    {
        answers.push_back({.token = token, .status = 200});
    }
    std::vector<transport::HttpResponse> advance() override { return std::exchange(answers, {}); }
    int socket() const override { return -1; }
    transport::Clock::time_point next_deadline() const override { return {}; }
    std::vector<transport::HttpResponse> answers;
};

// The name of a webhook says what its transform does: "hang", "slow", or "" for none.
class WebhookTransforms : public testing::Test {
  protected:
    void create(WebhookId id, const std::string &name)
    {
        Config config{.id = id, .name = name, .key = "secret"};
        config.options.transform.function = name;
        scheduler_.configure(config, {}, now_.wall);
    }

    // Also brings back a delivery that has failed, as the table would.
    void add(WebhookId id, int attempts = 0)
    {
        const Delivery delivery{.webhook = id,
                                .content = std::make_shared<Content>(),
                                .attempts = attempts,
                                .awaits_transform = scheduler_.endpoints().at(id).config.options.has_transform()};
        attempts > 0 ? scheduler_.loaded(id, {delivery}, {}) : scheduler_.add(delivery, now_.wall);
    }

    // One turn of the session's loop. Returns how long a transform has blocked it.
    std::chrono::milliseconds turn()
    {
        now_.wall += 1ms;
        scheduler_.dispatch(now_);
        scheduler_.take_responses(now_);
        if (now_.wall < scheduler_.next_transform())
            return 0ms;
        const WallTime began = now_.wall;
        const auto calls = scheduler_.begin_transforms(began);
        if (calls.empty())
            return 0ms;
        relay::TransformResults results;
        if (calls.front().destination == "hang")
            results.failure = {relay::TransformFailure::Kind::timeout, "timeout", ""};
        else
            results.bodies.push_back({"body"});
        now_.wall += 200ms;
        now_.steady += 200ms;
        scheduler_.end_transforms(std::move(results), began, now_.wall);
        scheduler_.take_changes();
        return 200ms;
    }

    // The share of ten seconds for which transforms block the lane.
    double blocked_share()
    {
        std::chrono::duration<double> blocked{};
        for (const WallTime end = now_.wall + 10s; now_.wall < end;)
            blocked += turn();
        return blocked / 10s;
    }

    FakeHttp http_;
    stats::LaneCounts counts_{};
    Scheduler scheduler_{http_, 512, counts_};
    Now now_{transport::Clock::time_point(1h), WallTime(1000h)};
};

TEST_F(WebhookTransforms, EndpointsThatHangAgainShareAFifthOfTheTime)
{
    for (WebhookId id = 1; id <= 100; id++) {
        create(id, "hang");
        add(id);
    }
    EXPECT_GT(blocked_share(), 0.45);
    while (counts_.refused < 100)
        turn();
    for (WebhookId id = 1; id <= 100; id++)
        add(id, 1);
    EXPECT_NEAR(blocked_share(), 0.2, 0.03);
}

TEST_F(WebhookTransforms, AMissingFunctionIsProbedAndUsesNoRetries)
{
    create(1, "missing");
    Endpoint endpoint{.config = scheduler_.endpoints().at(1).config};
    Delivery delivery{.webhook = 1};
    for (WallTime now = now_.wall; now < now_.wall + 1h; now = delivery.next_attempt) {
        apply_transform_failure(endpoint, delivery, relay::TransformFailure::Kind::unusable, now);
        ASSERT_LE(delivery.next_attempt - now, 33s);
    }
    EXPECT_EQ(delivery.attempts, 1);
}

TEST_F(WebhookTransforms, ASlowTransformLeavesHalfOfTheTimeToRequests)
{
    create(1, "slow");
    create(2, "");
    for (int i = 0; i < 2000; i++) {
        add(1);
        add(2);
    }
    while (scheduler_.endpoints().at(2).state.backlog > 0)
        turn();
    EXPECT_NEAR(static_cast<double>(scheduler_.endpoints().at(1).state.delivered), 10, 1); // 2000 turns last 10 runs
}

TEST_F(WebhookTransforms, TheTransformOfABacklogMayFillABatchForTheLingerTime)
{
    Config config{.id = 1, .name = "slow", .key = "secret"};
    config.options.transform.function = "slow";
    config.options.body = relay::Body::batch;
    config.options.linger = 900;
    scheduler_.configure(config, {}, now_.wall);
    for (int i = 0; i < 20; i++)
        add(1);
    now_.wall += 1min;
    now_.steady += 1min;
    while (counts_.published < 2)
        turn();
    EXPECT_EQ(counts_.published, 1 + 5); // the first request did not wait, and a result takes 200 ms
}

TEST_F(WebhookTransforms, ATimeoutPausesItsEndpoint)
{
    create(1, "hang");
    add(1);
    turn();
    EXPECT_EQ(scheduler_.endpoints().at(1).state.not_before, now_.wall + 1s);
}

} // namespace
} // namespace outbox::webhook
