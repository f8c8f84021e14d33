#include "publisher_fixture.hpp"

#include "transport/amqp/declarations.hpp"
#include "transport/waiting_socket.hpp"

#include <csignal>

#include <sys/time.h>

namespace outbox::test {
namespace {

transport::Target target_of(const FakeBroker &broker)
{
    transport::Target made;
    made.url.endpoints = {{"127.0.0.1", broker.port()}};
    made.exchange = "outbox";
    return made;
}

transport::Declarations declarations()
{
    return {.exchanges = {{"search.dlx", "fanout"}},
            .queues = {{.name = "search",
                        .arguments = {{"x-queue-type", std::string("quorum")}, {"x-max-length", std::int64_t{7}}},
                        .exchange = "outbox",
                        .binding_keys = {"a.*", "b"}}}};
}

void declare(const transport::Target &target)
{
    transport::declare(target, target.url.endpoints.front(), declarations());
}

TEST(DeclarationsTest, ARefusalCarriesTheBrokersWordsAndCode)
{
    FakeBroker broker([](Peer &peer) {
        peer.handshake();
        peer.expect(method::queue_declare);
        peer.close_channel(406, "PRECONDITION_FAILED - inequivalent arg 'type'");
        peer.wait_for_hangup();
    });
    try {
        declare(target_of(broker));
        FAIL() << "declared";
    } catch (const transport::Error &error) {
        EXPECT_STREQ(error.what(), "broker refused to declare queue \"search\": 406 PRECONDITION_FAILED - "
                                   "inequivalent arg 'type'");
        EXPECT_EQ(error.reply_code(), 406);
    }
}

// A broker that says nothing, before the handshake and after it.
class BreakOffTest : public testing::TestWithParam<bool> {};

TEST_P(BreakOffTest, ASignalHandlerEndsTheWaitForABroker)
{
    sigset_t alarm;
    sigemptyset(&alarm);
    sigaddset(&alarm, SIGALRM);
    pthread_sigmask(SIG_BLOCK, &alarm, nullptr); // in the broker's thread, which begins now
    FakeBroker broker([](Peer &peer) {
        if (GetParam())
            peer.handshake();
        peer.wait_for_hangup();
    });
    pthread_sigmask(SIG_UNBLOCK, &alarm, nullptr);
    transport::Target target = target_of(broker);
    target.connect_timeout = 8s;
    std::signal(SIGALRM, [](int) { transport::WaitingSocket::break_off(); });
    const itimerval soon{{0, 100'000}, {0, 100'000}};
    const itimerval never{};
    setitimer(ITIMER_REAL, &soon, nullptr);
    const auto began = std::chrono::steady_clock::now();
    EXPECT_THROW(declare(target), transport::Error);
    EXPECT_LT(std::chrono::steady_clock::now() - began, 5s);
    setitimer(ITIMER_REAL, &never, nullptr);
    std::signal(SIGALRM, SIG_IGN); // one may still be on its way
}

INSTANTIATE_TEST_SUITE_P(Declarations, BreakOffTest, testing::Bool());

} // namespace
} // namespace outbox::test
