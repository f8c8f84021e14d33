// The lane's side of a sender, and the sender's queue.
#include "sender/job_queue.hpp"
#include "transport/peer_text.hpp"
#include "transport/remote/remote_http.hpp"
#include "transport/remote/remote_publisher.hpp"

#include "fake_sender.hpp"

#include <gtest/gtest.h>

namespace outbox::transport::remote {
namespace {

using namespace std::chrono_literals;
using Kind = Outcome::Kind;

TEST(ChannelTest, AMessageArrivesUnchangedWhateverItsSize)
{
    FakeSender sender;
    Channel lane(sender.ends[0].fd(), max_reply_size);
    Message arrived{.headers = {{"x", 1.5}, {"y", "old"}}, .key = "old"};
    for (const std::size_t size : {0, 65'500, 65'536, 3'000'000, 1}) {
        const Message message{.routing_key = "route",
                              .priority = 3,
                              .headers = {{"a", "text"}, {"b", std::int64_t{-1}}, {"c", 0.5}, {"d", true}},
                              .body = std::string(size, 'x'),
                              .key = ""};
        lane.put(FrameType::publish, message);
        std::optional<Frame> frame;
        while (!(frame = sender.channel.next())) {
            lane.write();
            ASSERT_EQ(sender.channel.read(), Channel::Input::some);
        }
        frame->values.read_all(arrived);
        EXPECT_EQ(arrived, message);
    }
}

class RemotePublisherTest : public testing::Test {
  protected:
    void connect()
    {
        publisher_ = std::make_unique<RemotePublisher>(config_, ModuleTarget{}, [] { return false; });
        const std::array<const Message *, 3> run{&message_, &message_, &message_};
        publisher_->publish(message_, single);
        publisher_->publish_run(run, run_of_three);
    }

    std::string error_of_advance()
    try {
        publisher_->advance([this](const Outcome &outcome) { answered_ += outcome.messages; });
        return "";
    } catch (const SenderError &error) {
        return error.what();
    }

    static constexpr Token single = 1;
    static constexpr Token run_of_three = 2;
    std::shared_ptr<FakeSender> sender_ = std::make_shared<FakeSender>();
    SenderConfig config_{.start = [this] { return std::make_unique<FakeProcess>(sender_); }};
    std::unique_ptr<RemotePublisher> publisher_;
    Message message_;
    std::size_t answered_ = 0;
};

TEST_F(RemotePublisherTest, AnOutcomeThatDoesNotFitEndsTheSender)
{
    for (const Outcome &wrong : std::vector<Outcome>{{Kind::confirmed, 99},
                                                     {.kind = Kind::confirmed, .token = single, .messages = 0},
                                                     {.kind = Kind::confirmed, .token = single, .messages = 2},
                                                     {.kind = Kind::confirmed, .token = run_of_three, .messages = 3},
                                                     {Kind::interrupted, single},
                                                     {Kind::interrupted, run_of_three},
                                                     {Kind::unfit, run_of_three},
                                                     {Kind::failed, single},
                                                     {static_cast<Kind>(200), single}}) {
        sender_ = std::make_shared<FakeSender>();
        sender_->open();
        connect();
        answered_ = 0;
        sender_->say(FrameType::outcome, Outcome{Kind::confirmed, run_of_three}, std::string());
        sender_->say(FrameType::outcome, wrong, std::string());
        EXPECT_EQ(error_of_advance(), "the sender process sent an invalid reply");
        EXPECT_EQ(answered_, 1);
        EXPECT_TRUE(sender_->has_ended);
    }
}

TEST_F(RemotePublisherTest, TheOutcomesBeforeACrashCount)
{
    sender_->open();
    connect();
    sender_->say(FrameType::outcome, Outcome{Kind::confirmed, single}, std::string());
    sender_->crash();
    EXPECT_EQ(error_of_advance(), "");
    EXPECT_EQ(error_of_advance(), "the sender process has crashed");
    EXPECT_EQ(answered_, 1);
}

TEST_F(RemotePublisherTest, ACongestedSenderGetsNoFurtherMessages)
{
    sender_->open();
    connect();
    for (const bool is_congested : {true, false}) {
        sender_->say(FrameType::congestion, is_congested);
        EXPECT_EQ(error_of_advance(), "");
        EXPECT_EQ(publisher_->ready(), !is_congested);
    }
}

TEST_F(RemotePublisherTest, ASenderOfAnotherVersionIsRefused)
{
    sender_->say(FrameType::hello, protocol_version + 1);
    EXPECT_THROW(connect(), SenderError);
    EXPECT_TRUE(sender_->has_ended);
}

TEST_F(RemotePublisherTest, ASenderThatNeverOpensIsEnded)
{
    config_.patience = 1ms;
    sender_->say(FrameType::hello, protocol_version);
    EXPECT_THROW(connect(), SenderError);
    EXPECT_TRUE(sender_->has_ended);
}

// Its senders crash at the URL "poison", are killed at "kill", never answer "slow", and accept all other requests.
class RemoteHttpTest : public testing::Test {
  protected:
    void post(const std::string &url) { http_.post({url, {}, body_, 1h}, ++last_token_); }

    void work()
    {
        for (int turn = 0; turn < 50; ++turn) {
            http_.flush();
            std::erase_if(senders_, [](const auto &sender) { return sender->has_ended; });
            most_senders_ = std::max(most_senders_, senders_.size());
            for (const auto &sender : senders_)
                serve(*sender);
            for (HttpResponse &response : http_.advance())
                ASSERT_TRUE(responses_.emplace(response.token, std::move(response)).second);
        }
    }

    void serve(FakeSender &sender)
    {
        sender.channel.read();
        std::vector<Token> accepted;
        while (auto frame = sender.channel.next()) {
            bodies_ += frame->type == FrameType::body ? 1 : 0;
            if (frame->type != FrameType::request)
                continue;
            Token token = 0;
            BodyId body = 0;
            HttpRequest request{};
            frame->values.read_all(token, body, request);
            sender.is_killed = request.url == "kill";
            if (request.url == "poison" || sender.is_killed)
                return sender.crash();
            if (request.url != "slow")
                accepted.push_back(token);
        }
        for (const Token token : accepted)
            sender.say(FrameType::response, HttpResponse{.token = token, .status = 200});
    }

    std::unique_ptr<SenderProcess> start()
    {
        senders_.push_back(std::make_shared<FakeSender>());
        opens_ ? senders_.back()->open() : senders_.back()->crash();
        return std::make_unique<FakeProcess>(senders_.back());
    }

    std::vector<std::shared_ptr<FakeSender>> senders_;
    bool opens_ = true;
    int failures_ = 0;
    int bodies_ = 0;
    std::size_t most_senders_ = 0;
    Token last_token_ = 0;
    std::map<Token, HttpResponse> responses_;
    std::shared_ptr<const std::string> body_ = std::make_shared<const std::string>("{}");
    RemoteHttp http_{{.start = [this] { return start(); }}, {}, [this](const SenderError &) { ++failures_; }};
};

TEST_F(RemoteHttpTest, OnlyTheRequestThatCrashesItsSendersFails)
{
    for (int request = 1; request <= 64; ++request)
        post(request == 40 ? "poison" : request == 39 ? "slow" : "healthy");
    work();
    ASSERT_EQ(responses_.size(), 63);
    for (const auto &[token, response] : responses_) {
        EXPECT_EQ(response.succeeded(), token != 40);
        EXPECT_EQ(response.ends_sender, token == 40);
    }
    EXPECT_EQ(failures_, 6 + RemoteHttp::failures_to_blame);
    EXPECT_LE(most_senders_, 1 + RemoteHttp::max_extra_senders);
}

TEST_F(RemoteHttpTest, AKillCountsLessThanACrash)
{
    post("kill");
    work();
    EXPECT_TRUE(responses_.at(1).ends_sender);
    EXPECT_EQ(failures_, 12);
}

TEST_F(RemoteHttpTest, ABlamedUrlStaysAwayFromTheMainSender)
{
    post("poison");
    work();
    post("slow");
    work();
    const auto main_sender = senders_.back();
    post("poison");
    work();
    EXPECT_TRUE(responses_.at(3).ends_sender);
    EXPECT_EQ(failures_, RemoteHttp::failures_to_blame + 1);
    EXPECT_FALSE(main_sender->has_ended);
}

TEST_F(RemoteHttpTest, ASenderThatCannotStartBlamesNoRequest)
{
    opens_ = false;
    post("poison");
    EXPECT_THROW(work(), SenderError);
    EXPECT_TRUE(responses_.empty());
}

TEST_F(RemoteHttpTest, RequestsShareTheirBody)
{
    for (int request = 0; request < 10; ++request)
        post("healthy");
    work();
    EXPECT_EQ(responses_.size(), 10);
    EXPECT_EQ(bodies_, 1);
}

struct RecordingModule : ModulePublisher {
    bool ready() override { return !is_asking; }
    RunAnswer prepare_run(const Message &) override
    {
        is_asking = answer == RunAnswer::asking;
        return answer;
    }
    void publish(const Message &message, Token) override { sent += message.body + " "; }
    void publish_run(Run run, Token) override { sent += run.front()->body + "-" + run.back()->body + " "; }
    void flush() override {}
    void advance(const Sink &) override {}
    int socket() const override { return -1; }
    bool wants_write() const override { return false; }
    const Status &status() const override { return open; }

    RunAnswer answer = RunAnswer::no;
    bool is_asking = false;
    std::string sent;
    Status open;
};

class JobQueueTest : public testing::Test {
  protected:
    JobQueueTest() { jobs_.add(1, {{.body = "a"}, {.body = "b"}, {.body = "c"}, {.body = "d"}}, true); }

    using Reports = std::vector<std::pair<Kind, std::size_t>>;
    Reports reports_;
    RecordingModule module_;
    sender::JobQueue jobs_{[this](const Outcome &outcome) { reports_.emplace_back(outcome.kind, outcome.messages); }};
};

TEST_F(JobQueueTest, ARunGoesOneMessageAtATimeUntilTheModuleTakesIt)
{
    jobs_.feed(module_);
    module_.answer = RunAnswer::yes;
    jobs_.feed(module_);
    EXPECT_EQ(module_.sent, "a ");
    jobs_.take({Kind::confirmed, 1});
    jobs_.feed(module_);
    EXPECT_EQ(module_.sent, "a b-d ");
    jobs_.take({.kind = Kind::confirmed, .token = 1, .messages = 3});
    EXPECT_EQ(reports_, (Reports{{Kind::confirmed, 1}, {Kind::confirmed, 3}}));
}

TEST_F(JobQueueTest, ARefusedMessageInterruptsTheRestOfItsRun)
{
    for (const Kind kind : {Kind::confirmed, Kind::denied}) {
        jobs_.feed(module_);
        jobs_.take({kind, 1});
    }
    jobs_.feed(module_);
    EXPECT_EQ(module_.sent, "a b ");
    EXPECT_EQ(reports_, (Reports{{Kind::confirmed, 1}, {Kind::interrupted, 3}}));
}

TEST_F(JobQueueTest, AStoppingLaneGetsAllBackThatWaits)
{
    module_.answer = RunAnswer::asking;
    jobs_.add(2, {{.body = "single"}}, false);
    jobs_.feed(module_);
    EXPECT_EQ(module_.sent, "");
    jobs_.stop();
    jobs_.feed(module_);
    EXPECT_EQ(module_.sent, "");
    EXPECT_EQ(reports_, (Reports{{Kind::interrupted, 4}, {Kind::interrupted, 1}}));
}

TEST(PeerTextTest, AnErrorEndsWhereItMayQuoteAMessage)
{
    EXPECT_EQ(without_quotations("ERR unknown command 'XADD', with args beginning with: 'events' 'secret'", {"XADD"}),
              "ERR unknown command 'XADD', with args beginning with: ...");
    EXPECT_EQ(without_quotations("invalid value `secret`", {"XADD"}), "invalid value ...");
    EXPECT_EQ(without_quotations(R"(cannot store {"password": 1})"), "cannot store ...");
    EXPECT_EQ(without_quotations("READONLY You can't write"), "READONLY You can't write");
}

} // namespace
} // namespace outbox::transport::remote
