// One request of curl_client.hpp: its easy handle, and the callbacks that limit where it connects and what it reads.
#pragma once

#include "base/deleter.hpp"
#include "transport/http/http_client.hpp"

#include <array>
#include <charconv>
#include <ctime>
#include <stdexcept>

#include <curl/curl.h>
#include <netdb.h>

namespace outbox::transport::http {

constexpr long buffer_size = 16'384;
constexpr const char *not_allowed = "address is not public, and not in outbox_relay.webhook_allowed_networks";

// The library that is loaded, which may be newer than the headers.
inline const curl_version_info_data &libcurl()
{
    static const curl_version_info_data *const library = curl_version_info(CURLVERSION_NOW);
    return *library;
}

inline bool libcurl_is_at_least(unsigned major, unsigned minor)
{
    return libcurl().version_num >= CURL_VERSION_BITS(major, minor, 0U);
}

struct Pool;

// An easy handle and its current request. Handles are reused.
struct Transfer {
    const HttpClient::Config *config = nullptr;
    Pool *pool = nullptr;
    std::unique_ptr<curl_slist, Deleter<curl_slist_free_all>> headers;
    HttpRequest request{};
    Clock::time_point deadline;
    bool is_repeated = false;   // after a failed write
    bool was_connected = false; // to the receiver itself, also through a proxy
    HttpResponse response;
    std::size_t received = 0;
    std::optional<bool> valid_200;                // once libcurl reports 200: whether the status line has it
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

    std::size_t kept_bytes() const { return request.needs_body ? request.response_limit : excerpt_size; }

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

    // Besides a CA file, libcurl trusts the directory that it was built with. A null path removes that, and lets
    // libcurl cache the parsed file. In 8.21 and 8.22 it brings the directory back, and only another one can replace
    // it.
    void trust_no_directory() const
    {
        const bool ignores_null =
            libcurl_is_at_least(8, 21) && !libcurl_is_at_least(8, 23) && libcurl().capath != nullptr;
        set(CURLOPT_CAPATH, ignores_null ? "/dev/null" : nullptr);
    }

    // libcurl copies the values. The CA replaces those that the client otherwise trusts.
    void identify(const HttpIdentity &identity) const
    {
        const auto set_pem = [this](CURLoption option, const std::string &pem) {
            curl_blob blob{const_cast<char *>(pem.data()), pem.size(), CURL_BLOB_COPY};
            if (!pem.empty())
                set(option, &blob);
        };
        set_pem(CURLOPT_SSLCERT_BLOB, identity.certificate);
        set_pem(CURLOPT_SSLKEY_BLOB, identity.key);
#if CURL_AT_LEAST_VERSION(7, 77, 0)
        set_pem(CURLOPT_CAINFO_BLOB, identity.ca);
#endif
    }

    void set_method_and_body() const
    {
        if (has_body(request.method)) {
            set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(request.body->size()));
            set(CURLOPT_POSTFIELDS, request.body->data());
        } else {
            set(CURLOPT_HTTPGET, 1L);
        }
        set(CURLOPT_CUSTOMREQUEST, request.method == "POST" ? nullptr : request.method.c_str());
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

    // The size of the request includes a proxy's CONNECT before 8.4, and is always 0 in 8.7.
    bool sent_nothing() const
    {
        return CURL_AT_LEAST_VERSION(7, 80, 0) ? !was_connected : info(CURLINFO_REQUEST_SIZE) == 0;
    }

    long info(CURLINFO what) const
    {
        long value = 0;
        curl_easy_getinfo(easy.get(), what, &value);
        return value;
    }
};

// 0 if it has none.
inline long status_in(std::string_view line)
{
    long status = 0;
    line.remove_prefix(std::min(line.find_first_not_of(" \t", line.find_first_of(" \t")), line.size()));
    std::from_chars(line.data(), line.data() + line.size(), status);
    return status;
}

// The value is a number of seconds, or a date. From 8.12, libcurl's own reading is capped at six hours.
inline std::chrono::seconds retry_after_in(std::string_view value)
{
    value.remove_prefix(std::min(value.find_first_not_of(" \t"), value.size()));
    std::array<char, 64> date{};
    value.copy(date.data(), date.size() - 1);
    // A date can begin with a number too, and curl_getdate() would take a number of eight digits for a date.
    if (const std::time_t at = value.find(':') == std::string_view::npos ? -1 : curl_getdate(date.data(), nullptr);
        at != -1)
        return std::chrono::seconds(std::max<std::time_t>(at - std::time(nullptr), 0));
    std::uint32_t seconds = 0;
    if (std::from_chars(value.data(), value.data() + value.size(), seconds).ec == std::errc::result_out_of_range)
        seconds = UINT32_MAX;
    return std::chrono::seconds(seconds);
}

inline std::size_t on_header(char *data, std::size_t, std::size_t size, Transfer *transfer) noexcept
{
    constexpr long first_final_status = 200;
    const std::string_view line(data, size);
    const long status = transfer->info(CURLINFO_RESPONSE_CODE);
    // libcurl reports 200 for a status line that it cannot parse, such as "http/1.1 503". It sets the status before it
    // passes on that line.
    if (status == 200 && !transfer->valid_200.has_value())
        transfer->valid_200 = status_in(line) == status;
    if (transfer->valid_200 == false) {
        transfer->answered_at.reset(); // libcurl repeats a request after a 417
        return 0;
    }
    if (constexpr std::string_view name = "retry-after:";
        status >= first_final_status && size > name.size() && curl_strnequal(data, name.data(), name.size()) != 0)
        transfer->response.retry_after = retry_after_in(line.substr(name.size()));
    if ((line == "\r\n" || line == "\n") && status >= first_final_status)
        transfer->answered_at = transfer->answered_at.value_or(Clock::now());
    return (transfer->received += size) > transfer->request.response_limit ? 0 : size;
}

inline int on_connected(Transfer *transfer, char *, char *, int, int) noexcept
{
    transfer->was_connected = true;
    return 0;
}

inline std::size_t on_body(char *data, std::size_t, std::size_t size, Transfer *transfer) noexcept
{
    std::string &excerpt = transfer->response.excerpt; // has its capacity already
    excerpt.append(data, std::min(size, transfer->kept_bytes() - excerpt.size()));
    return (transfer->received += size) > transfer->request.response_limit ? 0 : size;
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
#if CURL_AT_LEAST_VERSION(7, 80, 0)
    transfer.set(CURLOPT_PREREQFUNCTION, on_connected);
    transfer.set(CURLOPT_PREREQDATA, &transfer);
#endif
    transfer.set(CURLOPT_DNS_CACHE_TIMEOUT, 4L); // from 8.16, a failed lookup is cached for half of this time
    transfer.set(CURLOPT_HTTP_VERSION,
                 long{CURL_HTTP_VERSION_1_1}); // endpoints on one host must not share a stalled stream
    transfer.set(CURLOPT_USERAGENT, "outbox_relay");
    transfer.set(CURLOPT_UPLOAD_BUFFERSIZE, buffer_size);
    transfer.set(CURLOPT_PROXY, config.proxy.c_str()); // these two also override the environment
    transfer.set(CURLOPT_NOPROXY, "");
    transfer.trust_no_directory();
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

} // namespace outbox::transport::http
