// Signed calls in the JSON protocol of SQS. One descriptor reports both responses and timers.
#pragma once

#include "base/option_grammar.hpp"
#include "transport/error.hpp"
#include "transport/http/curl_client.hpp"
#include "transport/peer_text.hpp"
#include "transport/sqs/access_keys.hpp"

#include <poll.h>
#include <string>
#include <sys/timerfd.h>

namespace outbox::transport::sqs {

// What an error of SQS means for the relay. The same codes occur for a whole request and for one entry of a batch.

struct Failure {
    enum class Cause : std::uint8_t {
        throttled,
        temporary, // a fault within SQS
        queue_missing,
        queue_denied,
        content, // SQS will never accept the message, or one of the batch
        invalid, // a parameter of the message or batch, which may not be the message's fault
        unknown, // including an invalid signature or key, and no response at all
    };
    Cause cause;
    std::string text; // without secrets

    bool concerns_queue() const { return cause == Cause::queue_missing || cause == Cause::queue_denied; }
    bool concerns_message() const { return cause == Cause::content || cause == Cause::invalid; }
};

// code: such as "com.amazonaws.sqs#QueueDoesNotExist", "AccessDeniedException" or "KMS.ThrottlingException".
// status: that of the response, or its equivalent for an entry.
inline Failure::Cause cause_of(std::string_view code, std::string_view message, int status)
{
    using enum Failure::Cause;
    code.remove_prefix(code.find('#') + 1);
    if (constexpr std::string_view prefix = "AWS.SimpleQueueService."; code.starts_with(prefix))
        code.remove_prefix(prefix.size());
    if (constexpr std::string_view suffix = "Exception"; code.ends_with(suffix))
        code.remove_suffix(suffix.size());

    if (status == 429 || code.find("Throttl") != std::string_view::npos)
        return throttled;
    if (relay::is_one_of(code, {"QueueDoesNotExist", "NonExistentQueue"}))
        return queue_missing;
    if (relay::is_one_of(code, {"AccessDenied", "InvalidAddress", "UnsupportedOperation"}) || code.starts_with("Kms") ||
        code.starts_with("KMS."))
        return queue_denied;
    if (status == 413 || relay::is_one_of(code, {"BatchRequestTooLong", "InvalidMessageContents"}))
        return content;
    if (relay::is_one_of(code, {"InvalidParameterValue", "InvalidAttributeValue", "MissingParameter"}))
        // Only the text says that a message exceeds the queue's maximum. The second one is ElasticMQ's.
        return message.find("must be shorter") != std::string_view::npos || message == "MessageTooLong" ? content
                                                                                                        : invalid;
    return status >= 500 ? temporary : unknown;
}

inline constexpr std::size_t max_requests = 16; // at a time

struct Reply {
    Token call;
    nlohmann::json result;
    std::optional<Failure> failure;
};

class Client {
  public:
    explicit Client(const ModuleTarget &target)
        : region_(target.option("region")), url_(target.option("endpoint") + "/"), key_store_(target),
          http_({.ca_file = target.option("tls_ca_file"),
                 .permits = [](const std::string &, const std::string &) { return true; }, // as for any broker
                 .max_connections = max_requests})
    {
        for (const int fd : {http_.socket(), timer_.fd()})
            if (epoll_event event{.events = EPOLLIN}; epoll_ctl(socket(), EPOLL_CTL_ADD, fd, &event) != 0)
                throw Error(Error::Kind::unreachable, "could not create the descriptors of the SQS client");
    }

    KeyStore &key_store() { return key_store_; }
    int socket() const { return epoll_.fd(); }

    void call(Token call, const std::string &action, std::string parameters, std::chrono::milliseconds timeout)
    {
        const AccessKeys &keys = key_store_.keys();
        HttpRequest request{
            .url = url_,
            .headers = {"Content-Type: application/x-amz-json-1.0", "X-Amz-Target: AmazonSQS." + action},
            .body = std::make_shared<const std::string>(std::move(parameters)),
            .timeout = timeout,
            .needs_body = true,
            .signing = {{region_, "sqs", keys.key_id, keys.secret}}};
        if (!keys.session_token.empty())
            request.headers.push_back("X-Amz-Security-Token: " + keys.session_token);
        http_.post(std::move(request), call);
    }

    std::vector<Reply> advance()
    {
        std::vector<Reply> replies;
        for (const HttpResponse &response : http_.advance())
            replies.push_back(reply_of(response));
        return replies;
    }

    // Makes socket() readable at that time, or earlier if libcurl needs it. Must follow call() and advance().
    void wake_at(Clock::time_point time)
    {
        using namespace std::chrono;
        const auto now = Clock::now();
        const nanoseconds wait = std::min({time, http_.next_deadline(), now + 1h}) - now;
        const auto count = std::max(wait, 1ns).count(); // zero would disarm the timer
        const itimerspec setting{.it_value = {.tv_sec = count / std::nano::den, .tv_nsec = count % std::nano::den}};
        timerfd_settime(timer_.fd(), 0, &setting, nullptr);
    }

    // Blocks until there is work for advance(), for a second at most.
    void wait()
    {
        wake_at(Clock::now() + std::chrono::seconds(1));
        pollfd wanted{.fd = socket(), .events = POLLIN};
        ::poll(&wanted, 1, -1);
    }

    // The error of a response or of an entry. After its first line, a signature error quotes the request's headers.
    Failure failure_of(const std::string &code, const std::string &message, int status) const
    {
        std::string text = code.substr(code.find('#') + 1) + (message.empty() ? "" : ": " + message);
        for (const std::string *secret : {&key_store_.keys().session_token, &key_store_.keys().secret})
            if (!secret->empty())
                replace_all(text, *secret, "hidden");
        return {cause_of(code, message, status), without_quotations(text)};
    }

  private:
    // Errors from in front of the service, and those of some emulators, are in XML.
    static std::string xml_element(const std::string &xml, const std::string &name)
    {
        const std::size_t tag = xml.find("<" + name + ">");
        if (tag == std::string::npos)
            return "";
        const std::size_t start = tag + name.size() + 2;
        return xml.substr(start, xml.find('<', start) - start);
    }

    Reply reply_of(const HttpResponse &response) const
    {
        Reply reply{response.token, nlohmann::json::parse(response.excerpt, nullptr, false), std::nullopt};
        if (response.succeeded() && reply.result.is_object())
            return reply;
        const bool is_json = reply.result.is_object();
        const std::string code = is_json ? text_of(reply.result, "__type") : xml_element(response.excerpt, "Code");
        const std::string message = is_json ? text_of(reply.result, "message") + text_of(reply.result, "Message")
                                            : xml_element(response.excerpt, "Message");
        if (response.succeeded())
            reply.failure = {Failure::Cause::unknown, "the response is not a JSON object"};
        else if (code.empty())
            reply.failure = {cause_of("", "", response.status), response.problem()};
        else
            reply.failure = failure_of(code, message, response.status);
        return reply;
    }

    std::string region_;
    std::string url_;
    KeyStore key_store_;
    http::CurlClient http_;
    Descriptor timer_{timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC)};
    Descriptor epoll_{epoll_create1(EPOLL_CLOEXEC)};
};

} // namespace outbox::transport::sqs
