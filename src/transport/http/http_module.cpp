// The HTTP client for webhooks.
#include "base/module.hpp"
#include "transport/http/curl_client.hpp"

namespace outbox::transport {

OUTBOX_MODULE_EXPORT HttpClient *OUTBOX_MODULE_ENTRY(const HttpClient::Config &config)
{
    return new http::CurlClient(config);
}

} // namespace outbox::transport
