#include "relay/webhook/request.hpp"

#include "base/json_text.hpp"
#include "relay/webhook/event_context.hpp"
#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

#include <numeric>

namespace outbox::webhook {

namespace {

constexpr std::size_t max_logged_body = 16'384;

std::string header_line(std::string_view name, std::string_view value)
{
    std::string line;
    line.reserve(name.size() + 2 + value.size());
    line.append(name).append(": ").append(value);
    return line;
}

// A transform makes its own lines. An envelope has line breaks only as white space of a json value.
void append_lines(std::string &body, const Options &options, std::string_view event)
{
    body += event;
    if (!options.has_transform())
        std::replace_if(
            body.end() - std::ssize(event), body.end(), [](char c) { return c == '\n' || c == '\r'; }, ' ');
    if (!body.ends_with('\n'))
        body += '\n';
}

// The ID depends on all events, so that a receiver never takes another batch for a duplicate of this one.
std::shared_ptr<const Content> content_of_batch(const Options &options, std::span<const Position> deliveries)
{
    std::string ids;
    std::string body;
    body.reserve(
        std::accumulate(deliveries.begin(), deliveries.end(), deliveries.size() + 1,
                        [](std::size_t sum, const Position &each) { return sum + each->content->body.size(); }));
    for (const Position &delivery : deliveries) {
        ids += delivery->content->message_id;
        if (options.sends_lines)
            append_lines(body, options, delivery->content->body);
        else
            body.append(body.empty() ? "[" : ",").append(delivery->content->body);
    }
    if (!options.sends_lines)
        body += ']';
    return std::make_shared<Content>(Content{derived_message_id(ids, 0), shared_event_type(deliveries),
                                             options.sends_lines ? "application/x-ndjson" : "application/json",
                                             std::move(body)});
}

std::shared_ptr<const Content> content_of_request(const Options &options, std::span<const Position> deliveries)
{
    const Delivery &first = *deliveries.front();
    if (!transport::has_body(first.route->method))
        return std::make_shared<Content>(Content{first.content->message_id, first.content->event_type});
    return options.sends_batches() ? content_of_batch(options, deliveries) : first.content;
}

} // namespace

std::string shared_event_type(std::span<const Position> deliveries)
{
    const std::string &type = deliveries.front()->content->event_type;
    return std::ranges::all_of(deliveries, [&](const Position &each) { return each->content->event_type == type; })
               ? type
               : "";
}

transport::HttpRequest make_request(const Endpoint &endpoint, std::span<const Position> deliveries, WallTime now)
{
    const Config &config = endpoint.config;
    const Route &route = *deliveries.front()->route;
    const std::shared_ptr<const Content> kept = content_of_request(config.options, deliveries);
    const Content &content = *kept;
    const std::string timestamp = std::to_string(now.time_since_epoch() / std::chrono::seconds(1));
    std::string signatures = sign(config.key, content.message_id, timestamp, content.body);
    if (now < config.old_key_until)
        signatures.append(" ").append(sign(config.old_key, content.message_id, timestamp, content.body));
    transport::HttpRequest request{.url = route.target.empty() ? config.url : with_target(config.url, route.target),
                                   .headers = config.options.headers.literal,
                                   .body = {kept, &content.body},
                                   .timeout = std::chrono::milliseconds(config.options.timeout),
                                   .method = route.method,
                                   .needs_body = config.options.reads_responses(),
                                   .may_cut_body = !config.options.names_a_member()};
    if (constexpr std::size_t room_per_item = 1024; request.needs_body)
        request.response_limit =
            std::min(transport::max_response + room_per_item * deliveries.size(), transport::max_bulk_response);
    if (config.credentials)
        request.identity = config.credentials->identity;
    request.headers.reserve(request.headers.size() + config.options.headers.templates.size() + 9);
    add_event_headers(request.headers, config.options, *deliveries.front(), content.message_id);
    if (const SignatureHeader &header = config.options.headers.signature; !header.name.empty())
        request.headers.push_back(header_line(header.name, sign_body(header, config.secret, content.body)));
    if (endpoint.tokens.current)
        request.headers.push_back("authorization: Bearer " + endpoint.tokens.current->text);
    if (!config.options.headers.sets_content_type && transport::has_body(route.method))
        request.headers.push_back(header_line("content-type", content.content_type));
    if (deliveries.front()->late)
        request.headers.emplace_back("outbox-late: true");
    request.headers.push_back(header_line("webhook-id", content.message_id));
    if (!content.event_type.empty())
        request.headers.push_back(header_line("webhook-event-type", header_value(content.event_type)));
    request.headers.push_back(header_line("webhook-timestamp", timestamp));
    request.headers.push_back(header_line("webhook-signature", signatures));
    return request;
}

// A signature would let a reader of the log replay the request, or guess a weak secret.
LoggedRequest log_request(const Config &config, const transport::HttpRequest &request)
{
    std::string headers = "{\"content-length\":\"" + std::to_string(request.body->size()) + "\"";
    for (const std::string_view line : request.headers) {
        const std::size_t colon = line.find(':');
        const std::string_view name = line.substr(0, colon);
        const bool shown =
            relay::is_one_of(name, {"webhook-id", "webhook-event-type", "webhook-timestamp", "outbox-late"}) ||
            (name == "content-type" && !config.options.headers.sets_content_type);
        relay::append_json_member(headers, name,
                                  shown ? line.substr(colon + 2, relay::max_template_value) : "[redacted]");
    }
    return {headers + "}", std::string(utf8_prefix(*request.body, max_logged_body))};
}

} // namespace outbox::webhook
