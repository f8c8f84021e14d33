#include "transport/remote/http_sender.hpp"

#include <algorithm>

namespace outbox::transport::remote {

namespace {

// The status is the endpoint's choice, and libcurl accepts "HTTP/2 1000". So an odd one fails only its own request.
void make_storable(HttpResponse &response)
{
    constexpr int highest_status = 999;
    constexpr std::chrono::hours longest_request{24};
    if (response.status < 0 || response.status > highest_status)
        response.error = "invalid HTTP status " + std::to_string(std::exchange(response.status, 0));
    response.duration = std::clamp<std::chrono::microseconds>(response.duration, {}, longest_request);
}

// The address is unique for as long as a request holds the body.
BodyId id_of(const std::string *body)
{
    return reinterpret_cast<std::uintptr_t>(body);
}

} // namespace

HttpSender::HttpSender(const SenderConfig &config, const HttpTarget &target) : link_(config, {})
{
    channel().put(FrameType::open_http, target);
}

void HttpSender::post(HttpRequest request, Token token)
{
    unanswered_.emplace(token, Unanswered{std::move(request)});
    unwritten_.push_back(token);
    // The sender starts these while the lane signs the next ones. Otherwise each would be idle while the other works.
    if (constexpr std::size_t group = 4; unwritten_.size() == group)
        write();
}

// A request is copied only when the socket has taken those before it, so that large bodies are not all held twice.
void HttpSender::write()
{
    do {
        for (; !unwritten_.empty() && channel().unwritten() < Channel::burst_size; unwritten_.pop_front())
            put_request(unwritten_.front());
        channel().write();
    } while (!unwritten_.empty() && channel().unwritten() == 0);
}

void HttpSender::put_request(Token token)
{
    auto &[request, overdue_at] = unanswered_.at(token);
    const std::string *body = request.body.get();
    if (body_users_[body]++ == 0)
        channel().put(FrameType::body, id_of(body), *body);
    channel().put(FrameType::request, token, id_of(body), request);
    overdue_at = link_.time_watched() + request.timeout + link_.patience();
}

void HttpSender::advance(std::vector<HttpResponse> &responses)
{
    link_.advance([&](Frame &frame) { responses.push_back(take_response(frame)); });
    require_timely_responses();
}

HttpResponse HttpSender::take_response(Frame &frame)
{
    require_valid(frame.type == FrameType::response);
    HttpResponse response;
    frame.values.read_all(response);
    const auto found = unanswered_.find(response.token);
    require_valid(found != unanswered_.end() && found->second.overdue_at);
    require_valid(response.error.size() <= max_text_size);
    make_storable(response);
    if (!found->second.request.needs_body)
        response.excerpt.resize(std::min(response.excerpt.size(), excerpt_size));
    const std::string *body = found->second.request.body.get();
    if (--body_users_[body] == 0) {
        body_users_.erase(body);
        channel().put(FrameType::forget_body, id_of(body));
    }
    unanswered_.erase(found);
    return response;
}

// A sender that has lost a request still sends heartbeats, and the request's key would wait forever.
void HttpSender::require_timely_responses()
{
    const Clock::duration now = link_.time_watched();
    if (now - deadlines_checked_at_ < link_.patience() / 10)
        return;
    deadlines_checked_at_ = now;
    if (std::ranges::any_of(unanswered_, [&](const auto &each) { return each.second.overdue_at.value_or(now) < now; }))
        link_.give_up("did not end a request at its timeout");
}

HttpSender::Requests HttpSender::take_unanswered()
{
    Requests requests;
    for (auto &[token, unanswered] : std::exchange(unanswered_, {}))
        requests.emplace_back(token, std::move(unanswered.request));
    std::ranges::sort(requests, {}, &Requests::value_type::first);
    return requests;
}

} // namespace outbox::transport::remote
