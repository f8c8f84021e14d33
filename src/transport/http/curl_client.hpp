// HttpClient on libcurl's multi interface. One epoll descriptor stands for all of its sockets.
// This is a header because the modules `http` and `sqs` each compile it, and the main library must not need libcurl.
#pragma once

#include "base/descriptor.hpp"
#include "transport/http/curl_transfer.hpp"

#include <climits>
#include <list>
#include <map>
#include <span>

#include <sys/epoll.h>

namespace outbox::transport::http {

// The status decides. The body is read only for the excerpt and to reuse the connection, so a slow one is abandoned.
constexpr std::chrono::seconds body_patience{1};
// libcurl would not reuse a connection after this time. The pool may also hold the key of a dropped webhook.
constexpr std::chrono::minutes unused_pool_lifetime{2};

// The handles and connections of one identity. Requests without one use the connections of the multi handle.
struct Pool {
    std::unique_ptr<CURLSH, Deleter<curl_share_cleanup>> share; // it must outlive the handles
    std::list<Transfer> transfers;
    std::vector<Transfer *> idle;
    Clock::time_point used_at;

    bool is_idle() const { return idle.size() == transfers.size(); }
};

// Options of libcurl 8.20, by number, because the library may be newer than its headers. Older versions refuse them.
constexpr int multi_resolve_threads_max = 20;
constexpr int multi_quick_exit = 21;

inline CURLSH *make_share()
{
    CURLSH *share = curl_share_init();
    if (share == nullptr || curl_share_setopt(share, CURLSHOPT_SHARE, CURL_LOCK_DATA_CONNECT) != CURLSHE_OK ||
        curl_share_setopt(share, CURLSHOPT_SHARE, CURL_LOCK_DATA_SSL_SESSION) != CURLSHE_OK)
        throw std::runtime_error("could not create a pool of connections");
    return share;
}

inline CURLM *make_multi_handle()
{
    static const bool initialized = curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK;
    return initialized ? curl_multi_init() : nullptr;
}

class CurlClient final : public HttpClient {
  public:
    explicit CurlClient(Config config);
    ~CurlClient() override
    {
        for (const auto &[name, pool] : pools_)
            for (const Transfer &transfer : pool.transfers)
                curl_multi_remove_handle(multi_.get(), transfer.easy.get());
    }
    CurlClient(const CurlClient &) = delete;
    CurlClient &operator=(const CurlClient &) = delete;

    void post(HttpRequest request, Token token) override;
    std::vector<HttpResponse> advance() override;
    int socket() const override { return epoll_.fd(); }
    Clock::time_point next_deadline() const override;

  private:
    static int watch(CURL *, curl_socket_t socket, int what, CurlClient *client, void *) noexcept;
    Transfer &take_transfer(const std::optional<HttpIdentity> &identity);
    void close_unused_pools();
    void start(Transfer &transfer, Token token, bool is_repeated);
    void close_finished_connections();
    void finish(CURL *easy, CURLcode result);
    void abandon_slow_bodies(Clock::time_point now);

    Config config_;
    Descriptor epoll_{epoll_create1(EPOLL_CLOEXEC)};
    std::unique_ptr<CURLM, Deleter<curl_multi_cleanup>> multi_{make_multi_handle()};
    std::map<std::string, Pool> pools_;
    std::vector<HttpResponse> finished_;
    Clock::time_point checked_at_;
};

inline CurlClient::CurlClient(Config config) : config_(std::move(config))
{
    if (epoll_.fd() < 0 || !multi_)
        throw std::runtime_error("could not initialize libcurl");
    curl_multi_setopt(multi_.get(), CURLMOPT_SOCKETFUNCTION, watch);
    curl_multi_setopt(multi_.get(), CURLMOPT_SOCKETDATA, this);
    curl_multi_setopt(multi_.get(), CURLMOPT_MAXCONNECTS, static_cast<long>(config_.max_connections));
    // By default all lookups share 20 threads, and one that hangs keeps its thread after the request has timed out. A
    // few such names would stop all other webhooks. Threads start on demand, as they do before 8.20.
    curl_multi_setopt(multi_.get(), static_cast<CURLMoption>(multi_resolve_threads_max), long{INT_MAX});
    curl_multi_setopt(multi_.get(), static_cast<CURLMoption>(multi_quick_exit), 1L);
}

// A socket that cannot be watched only times out.
inline int CurlClient::watch(CURL *, curl_socket_t socket, int what, CurlClient *client, void *) noexcept
{
    if (client->config_.on_progress)
        client->config_.on_progress();
    epoll_event event{.events = ((what & CURL_POLL_IN) ? EPOLLIN : 0U) | ((what & CURL_POLL_OUT) ? EPOLLOUT : 0U),
                      .data = {.fd = socket}};
    if (epoll_ctl(client->socket(), what == CURL_POLL_REMOVE ? EPOLL_CTL_DEL : EPOLL_CTL_ADD, socket, &event) != 0 &&
        errno == EEXIST)
        epoll_ctl(client->socket(), EPOLL_CTL_MOD, socket, &event);
    return 0;
}

// Null if it can use the identity. With GnuTLS, libcurl accepts a certificate in memory, but does not send it.
inline const char *lack_of_libcurl(const HttpIdentity &identity)
{
    const bool has_gnutls =
        libcurl().ssl_version != nullptr && std::string_view(libcurl().ssl_version).starts_with("GnuTLS");
    if (has_gnutls && !identity.certificate.empty())
        return "a client certificate needs a libcurl with OpenSSL";
    if (!identity.ca.empty() && (has_gnutls ? !libcurl_is_at_least(8, 18) : !CURL_AT_LEAST_VERSION(7, 77, 0)))
        return "the option \"ca\" needs libcurl 7.77 or later, or 8.18 with GnuTLS";
    return nullptr;
}

inline void CurlClient::post(HttpRequest request, Token token)
{
    // A proxy resolves names itself, so only literal addresses can be checked.
    if (!config_.proxy.empty() && !permits(config_, request.url, {}))
        return finished_.push_back({.token = token, .error = not_allowed});
    if (const char *problem = request.identity ? lack_of_libcurl(*request.identity) : nullptr)
        return finished_.push_back({.token = token, .error = problem, .sent_nothing = true});
    Transfer &transfer = take_transfer(request.identity);
    transfer.request = std::move(request);
    transfer.deadline = Clock::now() + transfer.request.timeout;
    start(transfer, token, false);
}

inline Transfer &CurlClient::take_transfer(const std::optional<HttpIdentity> &identity)
{
    Pool &pool = pools_[identity ? identity->pool : ""];
    pool.used_at = Clock::now();
    if (!pool.idle.empty()) {
        Transfer &transfer = *pool.idle.back();
        pool.idle.pop_back();
        return transfer;
    }
    Transfer &transfer = pool.transfers.emplace_back();
    transfer.pool = &pool;
    configure(transfer, config_);
    if (identity) {
        if (!pool.share)
            pool.share.reset(make_share());
        transfer.set(CURLOPT_SHARE, pool.share.get());
        transfer.identify(*identity);
        close_unused_pools();
    }
    return transfer;
}

// libcurl limits the connections of each pool, but not their sum. It opens a connection only if none to that host is
// free, and a pool's requests all go to one host, so the number of handles stands for that of connections.
inline void CurlClient::close_unused_pools()
{
    std::size_t connections = 0;
    std::multimap<Clock::time_point, decltype(pools_)::iterator> idle;
    for (auto entry = pools_.begin(); entry != pools_.end(); ++entry) {
        const Pool &pool = entry->second;
        connections += pool.share ? pool.transfers.size() : 0;
        if (pool.share && pool.is_idle())
            idle.emplace(pool.used_at, entry);
    }
    for (const auto &[used_at, entry] : idle) {
        if (connections <= config_.max_connections && Clock::now() - used_at < unused_pool_lifetime)
            break;
        connections -= entry->second.transfers.size();
        pools_.erase(entry);
    }
}

inline void CurlClient::start(Transfer &transfer, Token token, bool is_repeated)
{
    const HttpRequest &request = transfer.request;
    transfer.response = {.token = token};
    transfer.response.excerpt.reserve(transfer.kept_bytes());
    transfer.received = 0;
    transfer.valid_200.reset();
    transfer.refused = transfer.permitted = transfer.was_connected = false;
    transfer.is_repeated = is_repeated;
    transfer.headers.reset();
    if (request.signing)
        transfer.sign(*request.signing);
    else // libcurl 7.88 would sign this header, although it does not send an empty one
        transfer.add_header(is_repeated && std::ssize(*request.body) > buffer_size ? "Expect: 100-continue"
                                                                                   : "Expect:");
    for (const std::string &header : request.headers)
        transfer.add_header(header.c_str());
    transfer.set(CURLOPT_URL, request.url.c_str());
    transfer.set(CURLOPT_HTTPHEADER, transfer.headers.get());
    transfer.set_method_and_body();
    transfer.set(
        CURLOPT_TIMEOUT_MS,
        std::max<long>(std::chrono::ceil<std::chrono::milliseconds>(transfer.deadline - Clock::now()).count(), 1));
    if (const CURLMcode code = curl_multi_add_handle(multi_.get(), transfer.easy.get()); code != CURLM_OK)
        throw std::runtime_error(std::string("could not start a request: ") + curl_multi_strerror(code));
}

inline std::vector<HttpResponse> CurlClient::advance()
{
    std::array<epoll_event, 256> events{};
    const int ready = std::max(epoll_wait(socket(), events.data(), events.size(), 0), 0);
    int count = 0;
    // Only this call resets the descriptor by which 8.20 reports a finished lookup. It would stay readable.
    if (ready > 0 && libcurl_is_at_least(8, 20) && !libcurl_is_at_least(8, 21))
        curl_multi_poll(multi_.get(), nullptr, 0, 0, nullptr);
    // Always read before writing: a server that refuses a large body may have answered and reset the connection since.
    for (const epoll_event &event : std::span(events).first(ready))
        curl_multi_socket_action(multi_.get(), event.data.fd,
                                 CURL_CSELECT_IN | ((event.events & EPOLLOUT) ? CURL_CSELECT_OUT : 0), &count);
    curl_multi_socket_action(multi_.get(), CURL_SOCKET_TIMEOUT, 0, &count);
    const auto now = Clock::now();
    const bool checks = now - checked_at_ >= std::chrono::milliseconds(body_patience) / 4;
    if (checks)
        close_finished_connections();
    while (const CURLMsg *message = curl_multi_info_read(multi_.get(), &count))
        finish(message->easy_handle, message->data.result);
    if (checks) {
        checked_at_ = now;
        abandon_slow_bodies(now);
        close_unused_pools();
    }
    return std::exchange(finished_, {});
}

// From 8.20, libcurl sets no timer for a TLS connection that it is shutting down, and 8.21 does not watch its socket
// either. Only this deprecated call looks at such connections, and without it each would keep its descriptor.
inline void CurlClient::close_finished_connections()
{
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    if (int running = 0; libcurl_is_at_least(8, 20))
        curl_multi_socket_all(multi_.get(), &running);
#pragma GCC diagnostic pop
}

inline void CurlClient::abandon_slow_bodies(Clock::time_point now)
{
    for (const auto &[name, pool] : pools_)
        for (const Transfer &transfer : pool.transfers)
            if (transfer.answered_at && now - *transfer.answered_at >= body_patience && !transfer.request.needs_body &&
                !transfer.may_be_reading())
                finish(transfer.easy.get(), CURLE_OPERATION_TIMEDOUT);
}

// Why a request has no complete response. libcurl reports our own refusals as general errors, so those come first.
inline std::string error_of(const Transfer &transfer, CURLcode result, const HttpClient::Config &config)
{
    if (transfer.refused && !transfer.permitted)
        return not_allowed;
    if (const long status = transfer.info(CURLINFO_HTTP_CONNECTCODE); status != 0 && status / 100 != 2)
        return "the proxy refused to connect, with HTTP status " + std::to_string(status);
    if (transfer.valid_200 == false)
        return "the response has an invalid status line";
    if (result == CURLE_OK)
        return transfer.answered_at ? "the receiver ended the connection before the whole request was sent"
                                    : "the response ended within its headers";
    if (transfer.received > transfer.request.response_limit)
        return transfer.request.needs_body ? "the response is too large" : "response headers are too large";
    // The details of a proxy error may quote its password.
    return transfer.error[0] != '\0' && config.proxy.empty() ? transfer.error.data() : curl_easy_strerror(result);
}

inline void CurlClient::finish(CURL *easy, CURLcode result)
{
    Transfer *transfer = nullptr;
    curl_off_t duration = 0;
    curl_easy_getinfo(easy, CURLINFO_PRIVATE, &transfer);
    // A server that refuses a large body may answer and reset the connection between our read and write. libcurl then
    // reports only the failed write, so the request is repeated, and asks before it sends the body. That error also
    // comes if an idle connection was just closed: libcurl then repeats a request itself, but before 8.17 only five
    // times in the life of a handle.
    if (result == CURLE_SEND_ERROR && !transfer->answered_at && !transfer->is_repeated) {
        curl_multi_remove_handle(multi_.get(), easy);
        return start(*transfer, transfer->response.token, true);
    }
    curl_easy_getinfo(easy, CURLINFO_TOTAL_TIME_T, &duration);
    HttpResponse &response = finished_.emplace_back(std::move(transfer->response));
    response.duration = std::chrono::microseconds(duration);
    const bool has_enough = transfer->request.may_cut_body && transfer->received > transfer->request.response_limit;
    const bool cut_off = (result != CURLE_OK && transfer->request.needs_body && !has_enough) ||
                         (transfer->may_be_reading() && !transfer->uploaded());
    if (transfer->answered_at && !cut_off) {
        response.status = static_cast<int>(transfer->info(CURLINFO_RESPONSE_CODE));
    } else {
        response.retry_after = {};
        response.error = error_of(*transfer, result, config_);
        response.sent_nothing = transfer->sent_nothing();
    }
    curl_multi_remove_handle(multi_.get(), easy);
    transfer->request = {};
    transfer->answered_at.reset();
    transfer->pool->idle.push_back(transfer);
}

inline Clock::time_point CurlClient::next_deadline() const
{
    long milliseconds = 0;
    if (finished_.empty())
        curl_multi_timeout(multi_.get(), &milliseconds);
    if (milliseconds <= 0)
        return milliseconds < 0 ? Clock::time_point::max() : Clock::time_point{};
    return Clock::now() + std::chrono::milliseconds(milliseconds);
}

} // namespace outbox::transport::http
