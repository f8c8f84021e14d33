// libFuzzer: what a lane accepts from its sender. Whatever the bytes, each message and request gets one answer at most,
// and the only other result is one of the errors that end a connection.
//
// The first byte chooses the client, and whether the sender has opened. The rest is frames, each with one byte for its
// size, so that most inputs get past the header. The size 0 sends the remaining bytes as they are.
#include "base/option_error.hpp"
#include "transport/remote/http_sender.hpp"
#include "transport/remote/remote_publisher.hpp"

#include "../unit/fake_sender.hpp"

#include <cstdlib>

namespace {

using namespace outbox;
using namespace outbox::transport;
using namespace outbox::transport::remote;

constexpr int turns = 3;

void play(FakeSender &sender, std::string_view input)
{
    std::string bytes;
    while (!input.empty() && input.front() != 0) {
        const std::string_view frame = input.substr(1, static_cast<unsigned char>(input.front()));
        const std::uint64_t size = frame.size();
        bytes.append(reinterpret_cast<const char *>(&size), sizeof size).append(frame);
        input.remove_prefix(1 + frame.size());
    }
    bytes.append(input.substr(input.empty() ? 0 : 1));
    send(sender.channel.socket(), bytes.data(), bytes.size(), MSG_DONTWAIT);
}

void answer(std::map<Token, std::size_t> &unanswered, Token token, std::size_t messages)
{
    if (messages == 0 || messages > unanswered[token])
        std::abort();
    unanswered[token] -= messages;
}

void run_publisher(const SenderConfig &config, const std::function<void()> &reply)
{
    RemotePublisher publisher(config, {.warn = [](auto &, auto &) {}, .read_credentials = [] { return "keys"; }},
                              [] { return true; });
    const Message message;
    publisher.publish(message, 0);
    publisher.publish_run(std::vector(5, &message), 1);
    reply();
    std::map<Token, std::size_t> unanswered{{0, 1}, {1, 5}};
    for (int turn = 0; turn < turns; ++turn)
        publisher.advance([&](const Outcome &outcome) { answer(unanswered, outcome.token, outcome.messages); });
}

void run_http(const SenderConfig &config, const std::function<void()> &reply)
{
    HttpSender sender(config, {});
    const auto body = std::make_shared<const std::string>();
    std::map<Token, std::size_t> unanswered{{0, 1}, {1, 1}};
    for (const auto &[token, count] : unanswered)
        sender.post({.body = body}, token);
    sender.write();
    reply();
    for (int turn = 0; turn < turns; ++turn) {
        std::vector<HttpResponse> responses;
        sender.advance(responses);
        for (const HttpResponse &response : responses)
            answer(unanswered, response.token, 1);
    }
}

} // namespace

// NOLINTNEXTLINE(readability-identifier-naming): libFuzzer looks for this name
extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t *data, std::size_t size)
try {
    if (size == 0)
        return 0;
    const auto sender = std::make_shared<FakeSender>();
    const auto reply = [&] { play(*sender, {reinterpret_cast<const char *>(data + 1), size - 1}); };
    (data[0] & 2) == 0 ? sender->open() : reply();
    ((data[0] & 1) == 0 ? run_publisher : run_http)({.start = [&] { return std::make_unique<FakeProcess>(sender); }},
                                                    reply);
    return 0;
} catch (const Error &) {
    return 0;
} catch (const relay::OptionError &) {
    return 0;
}
