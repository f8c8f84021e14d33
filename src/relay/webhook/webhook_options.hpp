// The URL and options of a webhook. Errors quote neither the URL nor header values, which may be secret. Plain C++.
#pragma once

#include "relay/message/options.hpp"
#include "relay/webhook/header_options.hpp"

namespace outbox::webhook {

struct Options {
    relay::Filter filter;
    std::string workspace_id; // these two: "" matches every event
    std::string project_id;
    relay::Body body = relay::Body::envelope;
    HeaderOptions headers;
    bool log_requests = false;
    relay::HandlerOptions transform{.timeout = relay::default_transform_timeout};
    int timeout = 15'000; // milliseconds
    int max_rate = 0;     // requests per second; 0: no limit
    int max_in_flight = 8;
    int max_backlog = 100'000;
    int dead_retention = 0; // seconds; 0: dead deliveries are kept
    std::vector<int> retry_schedule{5, 300, 1800, 7200, 18'000, 36'000, 50'400, 72'000, 86'400}; // seconds

    bool has_transform() const { return !transform.function.empty(); }
    bool needs_catalog_1_2() const
    {
        return !headers.templates.empty() || !headers.signature.name.empty() || log_requests || has_transform() ||
               dead_retention > 0;
    }

    bool matches(const log::EventView &event) const
    {
        return (workspace_id.empty() || event.workspace_id == workspace_id) &&
               (project_id.empty() || event.project_id == project_id) && filter.passes(event);
    }
};

// Both throw OptionError.
Options parse_options(const std::vector<relay::Option> &options);
std::string host_of_url(const std::string &url);

// Percent-encodes the UTF-8 after the host. libcurl would send that of a query as it is, which servers refuse.
std::string encoded_url(std::string_view url);

} // namespace outbox::webhook
