// An HttpClient whose requests are sent by senders. The caller sees the failure of a sender only as a slower response.
//
// Normally there is one sender. When it fails, any of its requests may be the cause, or none. They are repeated in two
// halves, each by a sender of its own, and a half that fails is halved again. New requests meanwhile go to a new main
// sender, so that one tenant's endpoint cannot keep the others waiting. Only a request that was alone at three failures
// fails itself. Its URL then stays away from the main sender, until a request to it has a response.
#pragma once

#include "base/descriptor.hpp"
#include "transport/remote/http_sender.hpp"

#include <deque>
#include <list>
#include <unordered_set>

namespace outbox::transport::remote {

class RemoteHttp final : public HttpClient {
  public:
    using OnFailure = std::function<void(const SenderError &)>;
    static constexpr int failures_to_blame = 3;
    static constexpr std::size_t max_extra_senders = 4; // further halves wait

    // on_failure hears of each sender that is replaced. One that cannot be started is not replaced: this, post() or
    // advance() throws its SenderError, and the client is then unusable.
    RemoteHttp(SenderConfig config, HttpTarget target, OnFailure on_failure);

    void post(HttpRequest request, Token token) override;
    // Ends a burst of post() calls.
    void flush();
    // Call it also about once a second.
    std::vector<HttpResponse> advance() override;
    int socket() const override { return epoll_.fd(); }
    Clock::time_point next_deadline() const override;

  private:
    // A kill from outside is rarely a request's fault, so it counts less. It has to count, because a response could
    // make the kernel kill the sender for its memory every time.
    static constexpr int guilt_to_blame = 4 * failures_to_blame;
    static constexpr std::size_t max_blamed_urls = 1000;

    struct Suspects {
        HttpSender::Requests requests;
        int guilt = 0; // of a single request
    };
    struct Running {
        HttpSender sender;
        int guilt = 0;
        std::string suspect_url{}; // if it has a single request that has failed alone
        bool awaits_room = false;  // in its socket
    };

    Running start();
    void watch(Running &running, int operation) const;
    void write(Running &running);
    bool survives(Running &running, std::vector<HttpResponse> &responses);
    void divide(Suspects suspects, const SenderError &error, std::vector<HttpResponse> &responses);
    void start_waiting_suspects();

    SenderConfig config_;
    HttpTarget target_;
    OnFailure on_failure_;
    Descriptor epoll_;
    std::optional<Running> main_; // after a failure, the next request starts it
    std::list<Running> extra_;
    std::deque<Suspects> waiting_;
    std::unordered_set<std::string> blamed_urls_;
    std::optional<SenderError> start_error_; // thrown after the responses that came with it
};

} // namespace outbox::transport::remote
