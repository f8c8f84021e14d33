// The options of a webhook. Errors quote no header value, which may be secret. Plain C++.
#pragma once

#include "relay/message/options.hpp"
#include "relay/webhook/header_options.hpp"
#include "relay/webhook/routes.hpp"

namespace outbox::webhook {

struct Options {
    relay::Filter filter;
    std::string workspace_id; // these two: "" matches every event
    std::string project_id;
    relay::Body body = relay::Body::envelope;
    int batch_events = 50;             // these three: of the body "batch"
    int batch_body_size = 1024 * 1024; // bytes
    int linger = 5;                    // milliseconds
    std::string error_member;
    std::string items_member;
    Routes requests;
    HeaderOptions headers;
    std::optional<bool> trace_headers;
    std::string ca;                 // PEM
    bool wants_all_tenants = false; // "critical" is explicitly true
    bool log_requests = false;
    bool mirror = false;
    bool sends_lines = false; // the body "ndjson" is a batch with this
    relay::HandlerOptions transform{.timeout = relay::default_transform_timeout};
    int timeout = 15'000; // milliseconds
    double max_rate = 0;  // requests per second; 0: no limit
    int max_in_flight = 8;
    int max_backlog = 100'000;
    int max_retained = 0;   // megabytes; 0: the server's setting applies
    int dead_retention = 0; // seconds; 0: dead deliveries are kept
    std::vector<int> retry_schedule{5, 300, 1800, 7200, 18'000, 36'000, 50'400, 72'000, 86'400}; // seconds
    bool has_own_schedule = false; // the user has set it, so there are no extra tries

    bool has_transform() const { return !transform.function.empty(); }
    bool sends_batches() const { return body == relay::Body::batch; }
    bool names_a_member() const { return !error_member.empty() || !items_member.empty(); }
    bool reads_responses() const { return sends_batches() || names_a_member(); }
    // How many deliveries the worker keeps in memory: enough to fill the concurrent requests. The limit bounds the
    // search for the next key without a request.
    int max_queue() const { return std::clamp(sends_batches() ? batch_events * max_in_flight : 0, 2000, 8000); }
    // A trace is internal, so a tenant gets it only on request. In a batch, each envelope has its own.
    bool sends_trace() const
    {
        return trace_headers.value_or(workspace_id.empty() && project_id.empty()) && !sends_batches() &&
               !headers.sets("traceparent") && !headers.sets("tracestate");
    }

    // It has no tenant and does not say that it wants all, so it may be a customer's whose tenant was forgotten.
    bool is_undecided() const { return workspace_id.empty() && project_id.empty() && !wants_all_tenants; }
    bool withholds(const log::EventView &event) const
    {
        // A row that has moved to no tenant still has the old values of one.
        return is_undecided() && (event.workspace_id || event.project_id ||
                                  event.headers.value_or("").find("\"outbox-moved\"") != std::string_view::npos);
    }

    bool matches_tenant(const log::EventView &event) const
    {
        return (workspace_id.empty() || event.workspace_id == workspace_id) &&
               (project_id.empty() || event.project_id == project_id);
    }
    bool matches(const log::EventView &event) const { return matches_tenant(event) && filter.passes(event); }
};

// Throws OptionError.
Options parse_options(const std::vector<relay::Option> &options);

} // namespace outbox::webhook
