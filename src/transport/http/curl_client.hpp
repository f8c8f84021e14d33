// HttpClient on libcurl's multi interface. One epoll descriptor stands for all of its sockets.
// This is a header because the modules `http` and `sqs` each compile it, and the main library must not need libcurl.
#pragma once

#include "base/deleter.hpp"
#include "base/descriptor.hpp"
#include "transport/http/http_client.hpp"

#include <array>
#include <deque>
#include <span>
#include <stdexcept>

#include <curl/curl.h>
#include <netdb.h>
#include <sys/epoll.h>

namespace outbox::transport::http {

constexpr std::size_t max_response = 65'536; // bytes of headers and body
constexpr std::size_t excerpt_size = 256;
constexpr long buffer_size = 16'384;
// The status decides. The body is read only for the excerpt and to reuse the connection, so a slow one is abandoned.
constexpr std::chrono::seconds body_patience{1};
constexpr const char *not_allowed = "address is not public, and not in outbox_relay.webhook_allowed_networks";

// An easy handle and its current request. Handles are reused.
struct Transfer {
    const HttpClient::Config *config = nullptr;
    std::unique_ptr<curl_slist, Deleter<curl_slist_free_all>> headers;
    HttpRequest request{};
    Clock::time_point deadline;
    bool asked_first = false; // with "Expect: 100-continue"
    HttpResponse response;
    std::size_t received = 0;
    std::optional<Clock::time_point> answered_at; // when the headers of the final response were complete
    bool refused = false;                         // an address, by the policy
    bool permitted = false;                       // another one
    std::array<char, CURL_ERROR_SIZE> error{};
    std::unique_ptr<CURL, Deleter<curl_easy_cleanup>> easy{curl_easy_init()};

    void set(CURLoption option, auto value) const
    {
        if (const CURLcode code = curl_easy_setopt(easy.get(), option, value); code != CURLE_OK)
            throw std::runtime_error(std::string("could not configure libcurl: ") + curl_easy_strerror(code));
    }

    std::size_t kept_bytes() const { return config->needs_body ? max_response : excerpt_size; }

    void add_header(const char *line)
    {
        curl_slist *list = curl_slist_append(headers.get(), line);
        if (list == nullptr)
            throw std::bad_alloc();
        if (!headers)
            headers.reset(list);
    }

    void sign([[maybe_unused]] const AwsSigning &signing) const
    {
#if CURL_AT_LEAST_VERSION(7, 86, 0) // older versions leave the X-Amz headers unsigned
        set(CURLOPT_AWS_SIGV4, ("aws:amz:" + signing.region + ":" + signing.service).c_str());
        set(CURLOPT_USERNAME, signing.key_id.c_str());
        set(CURLOPT_PASSWORD, signing.secret.c_str());
#else
        throw std::runtime_error("signing requests for AWS needs libcurl 7.86 or later");
#endif
    }

    // A receiver may send a success before it has read a large request, and closing the connection would cut that off.
    bool may_be_reading() const
    {
        return info(CURLINFO_RESPONSE_CODE) / 100 == 2 && std::ssize(*request.body) > buffer_size;
    }

    bool uploaded() const
    {
        curl_off_t bytes = 0;
        curl_easy_getinfo(easy.get(), CURLINFO_SIZE_UPLOAD_T, &bytes);
        return bytes >= std::ssize(*request.body);
    }

    long info(CURLINFO what) const
    {
        long value = 0;
        curl_easy_getinfo(easy.get(), what, &value);
        return value;
    }
};

inline std::size_t on_header(char *data, std::size_t, std::size_t size, Transfer *transfer) noexcept
{
    constexpr long first_final_status = 200;
    if (const std::string_view line(data, size);
        (line == "\r\n" || line == "\n") && transfer->info(CURLINFO_RESPONSE_CODE) >= first_final_status)
        transfer->answered_at = transfer->answered_at.value_or(Clock::now());
    return (transfer->received += size) > max_response ? 0 : size;
}

inline std::size_t on_body(char *data, std::size_t, std::size_t size, Transfer *transfer) noexcept
{
    std::string &excerpt = transfer->response.excerpt; // has its capacity already
    excerpt.append(data, std::min(size, transfer->kept_bytes() - excerpt.size()));
    return (transfer->received += size) > max_response ? 0 : size;
}

// The host is the one that libcurl parses, whatever another parser would make of the URL.
inline bool permits(const HttpClient::Config &config, const std::string &text, const std::string &address)
{
    const std::unique_ptr<CURLU, Deleter<curl_url_cleanup>> url(curl_url());
    char *host = nullptr;
    if (curl_url_set(url.get(), CURLUPART_URL, text.c_str(), 0) != CURLUE_OK ||
        curl_url_get(url.get(), CURLUPART_HOST, &host, 0) != CURLUE_OK)
        return false;
    return config.permits(std::unique_ptr<char, Deleter<curl_free>>(host).get(), address);
}

// Checking the address that is about to be connected leaves no room for DNS rebinding.
inline curl_socket_t open_socket(Transfer *transfer, curlsocktype, curl_sockaddr *address) noexcept
try {
    std::array<char, NI_MAXHOST> host{};
    if (getnameinfo(&address->addr, address->addrlen, host.data(), host.size(), nullptr, 0, NI_NUMERICHOST) != 0 ||
        !permits(*transfer->config, transfer->request.url, host.data())) {
        transfer->refused = true;
        return CURL_SOCKET_BAD;
    }
    transfer->permitted = true;
    return ::socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
} catch (const std::bad_alloc &) {
    return CURL_SOCKET_BAD;
}

inline void configure(Transfer &transfer, const HttpClient::Config &config)
{
    transfer.config = &config;
    transfer.set(CURLOPT_PRIVATE, &transfer);
    transfer.set(CURLOPT_ERRORBUFFER, transfer.error.data());
    transfer.set(CURLOPT_NOSIGNAL, 1L);
#if CURL_AT_LEAST_VERSION(7, 87, 0)
    transfer.set(CURLOPT_PROTOCOLS_STR, "http,https");
    transfer.set(CURLOPT_QUICK_EXIT, 1L); // or a timeout would wait for a slow DNS lookup
#else
    transfer.set(CURLOPT_PROTOCOLS, long{CURLPROTO_HTTP | CURLPROTO_HTTPS});
#endif
    transfer.set(CURLOPT_HTTP_VERSION,
                 long{CURL_HTTP_VERSION_1_1}); // endpoints on one host must not share a stalled stream
    transfer.set(CURLOPT_USERAGENT, "outbox_relay");
    transfer.set(CURLOPT_UPLOAD_BUFFERSIZE, buffer_size);
    transfer.set(CURLOPT_PROXY, config.proxy.c_str()); // these two also override the environment
    transfer.set(CURLOPT_NOPROXY, "");
    transfer.set(CURLOPT_CAPATH, static_cast<char *>(nullptr)); // or each connection would parse the CA bundle again
    if (!config.ca_file.empty())
        transfer.set(CURLOPT_CAINFO, config.ca_file.c_str());
    transfer.set(CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L);
    transfer.set(CURLOPT_HEADERFUNCTION, on_header);
    transfer.set(CURLOPT_HEADERDATA, &transfer);
    transfer.set(CURLOPT_WRITEFUNCTION, on_body);
    transfer.set(CURLOPT_WRITEDATA, &transfer);
    if (config.proxy.empty()) {
        transfer.set(CURLOPT_OPENSOCKETFUNCTION, open_socket);
        transfer.set(CURLOPT_OPENSOCKETDATA, &transfer);
    }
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
        for (const Transfer &transfer : transfers_)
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
    void start(Transfer &transfer, Token token, bool ask_first);
    void finish(CURL *easy, CURLcode result);
    void abandon_slow_bodies();

    Config config_;
    Descriptor epoll_{epoll_create1(EPOLL_CLOEXEC)};
    std::unique_ptr<CURLM, Deleter<curl_multi_cleanup>> multi_{make_multi_handle()};
    std::deque<Transfer> transfers_;
    std::vector<Transfer *> idle_;
    std::vector<HttpResponse> finished_;
    Clock::time_point bodies_checked_at_;
};

inline CurlClient::CurlClient(Config config) : config_(std::move(config))
{
    if (epoll_.fd() < 0 || !multi_)
        throw std::runtime_error("could not initialize libcurl");
    curl_multi_setopt(multi_.get(), CURLMOPT_SOCKETFUNCTION, watch);
    curl_multi_setopt(multi_.get(), CURLMOPT_SOCKETDATA, this);
    curl_multi_setopt(multi_.get(), CURLMOPT_MAXCONNECTS, static_cast<long>(config_.max_connections));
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

inline void CurlClient::post(HttpRequest request, Token token)
{
    // A proxy resolves names itself, so only literal addresses can be checked.
    if (!config_.proxy.empty() && !permits(config_, request.url, {}))
        return finished_.push_back({.token = token, .error = not_allowed});
    if (idle_.empty())
        configure(*idle_.emplace_back(&transfers_.emplace_back()), config_);
    Transfer &transfer = *idle_.back();
    idle_.pop_back();
    transfer.request = std::move(request);
    transfer.deadline = Clock::now() + transfer.request.timeout;
    start(transfer, token, false);
}

inline void CurlClient::start(Transfer &transfer, Token token, bool ask_first)
{
    const HttpRequest &request = transfer.request;
    transfer.response = {.token = token};
    transfer.response.excerpt.reserve(transfer.kept_bytes());
    transfer.received = 0;
    transfer.refused = transfer.permitted = false;
    transfer.asked_first = ask_first;
    transfer.headers.reset();
    if (request.signing)
        transfer.sign(*request.signing);
    else // libcurl 7.88 would sign this header, although it does not send an empty one
        transfer.add_header(ask_first ? "Expect: 100-continue" : "Expect:");
    for (const std::string &header : request.headers)
        transfer.add_header(header.c_str());
    transfer.set(CURLOPT_URL, request.url.c_str());
    transfer.set(CURLOPT_HTTPHEADER, transfer.headers.get());
    transfer.set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body->size()));
    transfer.set(CURLOPT_POSTFIELDS, request.body->data());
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
    // Always read before writing: a server that refuses a large body may have answered and reset the connection since.
    for (const epoll_event &event : std::span(events).first(ready))
        curl_multi_socket_action(multi_.get(), event.data.fd,
                                 CURL_CSELECT_IN | ((event.events & EPOLLOUT) ? CURL_CSELECT_OUT : 0), &count);
    curl_multi_socket_action(multi_.get(), CURL_SOCKET_TIMEOUT, 0, &count);
    while (const CURLMsg *message = curl_multi_info_read(multi_.get(), &count))
        finish(message->easy_handle, message->data.result);
    if (!config_.needs_body)
        abandon_slow_bodies();
    return std::exchange(finished_, {});
}

inline void CurlClient::abandon_slow_bodies()
{
    const auto now = Clock::now();
    if (now - bodies_checked_at_ < std::chrono::milliseconds(body_patience) / 4)
        return;
    bodies_checked_at_ = now;
    for (const Transfer &transfer : transfers_)
        if (transfer.answered_at && now - *transfer.answered_at >= body_patience && !transfer.may_be_reading())
            finish(transfer.easy.get(), CURLE_OPERATION_TIMEDOUT);
}

// Why a request has no complete response. libcurl reports our own refusals as general errors, so those come first.
inline std::string error_of(const Transfer &transfer, CURLcode result, const HttpClient::Config &config)
{
    if (transfer.refused && !transfer.permitted)
        return not_allowed;
    if (const long status = transfer.info(CURLINFO_HTTP_CONNECTCODE); status != 0 && status / 100 != 2)
        return "the proxy refused to connect, with HTTP status " + std::to_string(status);
    if (result == CURLE_OK)
        return "the response ended within its headers";
    if (transfer.received > max_response)
        return config.needs_body ? "the response is too large" : "response headers are too large";
    // The details of a proxy error may quote its password.
    return transfer.error[0] != '\0' && config.proxy.empty() ? transfer.error.data() : curl_easy_strerror(result);
}

inline void CurlClient::finish(CURL *easy, CURLcode result)
{
    Transfer *transfer = nullptr;
    curl_off_t retry_after = 0;
    curl_off_t duration = 0;
    curl_easy_getinfo(easy, CURLINFO_PRIVATE, &transfer);
    // A server that refuses a large body may answer and reset the connection between our read and write. libcurl then
    // reports only the failed write. The request was incomplete, so repeating it creates no duplicate.
    if (result == CURLE_SEND_ERROR && !transfer->answered_at && !transfer->asked_first &&
        std::ssize(*transfer->request.body) > buffer_size) {
        curl_multi_remove_handle(multi_.get(), easy);
        return start(*transfer, transfer->response.token, true);
    }
    curl_easy_getinfo(easy, CURLINFO_RETRY_AFTER, &retry_after);
    curl_easy_getinfo(easy, CURLINFO_TOTAL_TIME_T, &duration);
    HttpResponse &response = finished_.emplace_back(std::move(transfer->response));
    response.duration = std::chrono::microseconds(duration);
    const bool cut_off =
        result != CURLE_OK && (config_.needs_body || (transfer->may_be_reading() && !transfer->uploaded()));
    if (std::exchange(transfer->answered_at, std::nullopt) && !cut_off) {
        response.status = static_cast<int>(transfer->info(CURLINFO_RESPONSE_CODE));
        response.retry_after = std::chrono::seconds(retry_after);
    } else {
        response.error = error_of(*transfer, result, config_);
    }
    curl_multi_remove_handle(multi_.get(), easy);
    transfer->request = {};
    idle_.push_back(transfer);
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
