// The HTTP client for webhooks.
#include "base/module.hpp"
#include "transport/http/curl_client.hpp"

#include <clocale>

namespace outbox::transport {

OUTBOX_MODULE_EXPORT HttpClient *OUTBOX_MODULE_ENTRY(const HttpClient::Config &config)
{
    // libcurl reads an international host name in the encoding of the locale.
    (void)std::setlocale(LC_CTYPE, "C.UTF-8"); // NOLINT(concurrency-mt-unsafe): it has no threads yet
    return new http::CurlClient(config);
}

} // namespace outbox::transport
