#include "transport/remote/remote_http.hpp"

#include <system_error>

#include <sys/epoll.h>

namespace outbox::transport::remote {

RemoteHttp::RemoteHttp(SenderConfig config, HttpTarget target, OnFailure on_failure)
    : config_(std::move(config)), target_(std::move(target)), on_failure_(std::move(on_failure)),
      epoll_(epoll_create1(EPOLL_CLOEXEC)), main_(start())
{
    flush(); // it loads its module while the lane reads the webhooks
}

RemoteHttp::Running RemoteHttp::start()
{
    Running running{HttpSender(config_, target_)};
    watch(running, EPOLL_CTL_ADD);
    return running;
}

// Closing a socket removes it from the set.
void RemoteHttp::watch(Running &running, int operation) const
{
    epoll_event event{.events = EPOLLIN};
    if (running.awaits_room)
        event.events |= EPOLLOUT;
    if (epoll_ctl(socket(), operation, running.sender.channel().socket(), &event) != 0)
        throw SenderError("could not watch the sender process: " + std::generic_category().message(errno),
                          "Check the limits on memory and open files.");
}

void RemoteHttp::post(HttpRequest request, Token token)
{
    if (!blamed_urls_.empty() && blamed_urls_.contains(request.url)) {
        waiting_.push_back({{{token, std::move(request)}}, guilt_to_blame - 1});
        return;
    }
    if (!main_)
        main_.emplace(start());
    main_->sender.post(std::move(request), token);
}

void RemoteHttp::flush()
{
    if (main_)
        write(*main_);
    for (Running &running : extra_)
        write(running);
}

void RemoteHttp::write(Running &running)
{
    running.sender.write();
    if (const bool awaits_room = running.sender.wants_write();
        std::exchange(running.awaits_room, awaits_room) != awaits_room)
        watch(running, EPOLL_CTL_MOD);
}

std::vector<HttpResponse> RemoteHttp::advance()
{
    if (start_error_)
        throw SenderError(*start_error_);
    std::vector<HttpResponse> responses;
    if (main_ && !survives(*main_, responses))
        main_.reset();
    for (auto running = extra_.begin(); running != extra_.end();) {
        const bool is_alive = survives(*running, responses);
        if (is_alive && running->sender.is_idle())
            blamed_urls_.erase(running->suspect_url);
        running = is_alive && !running->sender.is_idle() ? std::next(running) : extra_.erase(running);
    }
    try {
        start_waiting_suspects();
    } catch (const SenderError &error) {
        start_error_ = error;
    }
    return responses;
}

bool RemoteHttp::survives(Running &running, std::vector<HttpResponse> &responses)
{
    std::optional<SenderError> failure;
    try {
        running.sender.advance(responses);
        return true;
    } catch (const SenderError &error) {
        failure = error; // on_failure may call the server, which is not allowed inside a catch block
    }
    if (failure->cause() != SenderError::Cause::no_start) {
        on_failure_(*failure);
        divide({running.sender.take_unanswered(), running.guilt}, *failure, responses);
    } else {
        start_error_ = failure;
    }
    return false;
}

void RemoteHttp::divide(Suspects suspects, const SenderError &error, std::vector<HttpResponse> &responses)
{
    HttpSender::Requests &requests = suspects.requests;
    const int weight = error.cause() == SenderError::Cause::killed ? 1 : guilt_to_blame / failures_to_blame;
    if (requests.size() > 1) {
        const auto middle = requests.begin() + std::ssize(requests) / 2;
        waiting_.push_back({{requests.begin(), middle}});
        waiting_.push_back({{middle, requests.end()}});
    } else if (requests.size() == 1 && (suspects.guilt += weight) < guilt_to_blame) {
        waiting_.push_back(std::move(suspects));
    } else if (requests.size() == 1) {
        if (blamed_urls_.size() >= max_blamed_urls) // their webhooks may be gone
            blamed_urls_.clear();
        blamed_urls_.insert(requests.front().second.url);
        responses.push_back({.token = requests.front().first,
                             .error = std::string("each time this request was sent, ") + error.what(),
                             .ends_sender = true});
    }
}

void RemoteHttp::start_waiting_suspects()
{
    for (; !waiting_.empty() && extra_.size() < max_extra_senders && !start_error_; waiting_.pop_front()) {
        Suspects &suspects = waiting_.front();
        Running &running = extra_.emplace_back(start());
        running.guilt = suspects.guilt;
        if (suspects.guilt > 0)
            running.suspect_url = suspects.requests.front().second.url;
        for (auto &[token, request] : suspects.requests)
            running.sender.post(std::move(request), token);
        write(running);
    }
}

Clock::time_point RemoteHttp::next_deadline() const
{
    const bool has_work = start_error_ || (!waiting_.empty() && extra_.size() < max_extra_senders);
    return has_work ? Clock::time_point{} : Clock::time_point::max();
}

} // namespace outbox::transport::remote
