// The HTTP requests that one sender has. They are kept until their responses, so that another sender can repeat them.
#pragma once

#include "transport/remote/sender_link.hpp"

#include <deque>
#include <unordered_map>

namespace outbox::transport::remote {

class HttpSender {
  public:
    using Requests = std::vector<std::pair<Token, HttpRequest>>;

    // Does not wait for the sender. Throws SenderError.
    HttpSender(const SenderConfig &config, const HttpTarget &target);

    void post(HttpRequest request, Token token);
    // Writes what the socket takes.
    void write();
    bool wants_write() const { return !unwritten_.empty() || link_.channel().unwritten() > 0; }
    // Appends the responses that have arrived, also if it then throws SenderError.
    void advance(std::vector<HttpResponse> &responses);
    Requests take_unanswered();

    bool is_idle() const { return unanswered_.empty(); }
    Channel &channel() { return link_.channel(); }

  private:
    struct Unanswered {
        HttpRequest request;
        std::optional<Clock::duration> overdue_at{}; // by the link's time_watched(), once it is written
    };

    void put_request(Token token);
    HttpResponse take_response(Frame &frame);
    void require_timely_responses();

    SenderLink link_;
    std::unordered_map<Token, Unanswered> unanswered_;
    std::deque<Token> unwritten_;
    // How many written ones share each body. Without the sharing, a large event for many webhooks would exhaust memory.
    std::unordered_map<const std::string *, std::size_t> body_users_;
    Clock::duration deadlines_checked_at_{};
};

} // namespace outbox::transport::remote
