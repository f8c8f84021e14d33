// The webhook scheduler with a fake clock and a fake HTTP client.
#include "relay/webhook/scheduler.hpp"

#include <gtest/gtest.h>

namespace outbox::webhook {
namespace {

using namespace std::chrono_literals;

struct FakeHttp : transport::HttpClient {
    void post(transport::HttpRequest request, transport::Token token) override
    {
        if (request.body->empty()) // others hang
            answers.push_back({.token = token, .status = 200});
    }
    std::vector<transport::HttpResponse> advance() override { return std::exchange(answers, {}); }
    int socket() const override { return -1; }
    transport::Clock::time_point next_deadline() const override { return {}; }
    std::vector<transport::HttpResponse> answers;
};

class WebhookScheduler : public testing::Test {
  protected:
    void send(WebhookId webhook, int keys, const std::string &body = {})
    {
        if (!scheduler_.endpoints().contains(webhook))
            scheduler_.configure({.id = webhook, .key = "secret"}, {}, now_.wall);
        for (int key = 0; key < keys; key++)
            scheduler_.add(
                {.webhook = webhook, .key = key, .content = std::make_shared<Content>(Content{.body = body})},
                now_.wall);
        for (scheduler_.dispatch(now_); !http_.answers.empty(); scheduler_.dispatch(now_))
            scheduler_.take_responses(now_);
    }

    FakeHttp http_;
    stats::LaneCounts counts_{};
    Scheduler scheduler_{http_, 512, counts_};
    Now now_{transport::Clock::time_point(1h), WallTime(1000h)};
};

TEST_F(WebhookScheduler, TheRequestsOfARemovedEndpointAreForgotten)
{
    send(1, 1, "hang");
    (void)scheduler_.take_changes();
    scheduler_.remove(1);
    http_.answers.push_back({.token = 1, .status = 200});
    send(1, 1);
    EXPECT_EQ(scheduler_.endpoints().at(1).state.delivered, 1);
    EXPECT_EQ(scheduler_.in_flight(), 0U);
}

TEST_F(WebhookScheduler, BusyEndpointsThatBeginToHangLeaveRoomForOthers)
{
    for (WebhookId id = 1; id <= 200; id++) {
        send(id, 10);
        send(id, 10, "hang");
    }
    send(999, 50);
    EXPECT_EQ(scheduler_.endpoints().at(999).state.delivered, 50);
}

TEST_F(WebhookScheduler, OnlyPendingDeliveriesAreStoredAndOnlyOnce)
{
    send(1, 100);
    send(2, 3, "hang");
    EXPECT_EQ(scheduler_.take_changes().inserted.size(), 3U);
    send(2, 1, "hang");
    EXPECT_EQ(scheduler_.take_changes().inserted.size(), 1U);
}

} // namespace
} // namespace outbox::webhook
