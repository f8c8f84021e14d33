// The query parameters of a broker URL (https://www.rabbitmq.com/docs/uri-query-parameters).
#pragma once

#include "transport/amqp/amqp_url.hpp"

namespace outbox::transport {

// Requires the rest of the URL. Throws UrlError.
void set_url_parameter(AmqpUrl &url, const std::string &name, const std::string &value);

} // namespace outbox::transport
