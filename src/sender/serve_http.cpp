#include "sender/serve.hpp"

#include "transport/http/address_policy.hpp"

#include <unordered_map>

namespace outbox::sender {

using transport::HttpClient;
using transport::remote::BodyId;

namespace {

using Bodies = std::unordered_map<BodyId, std::shared_ptr<const std::string>>;

void take_http_frame(Frame &frame, Bodies &bodies, HttpClient &client)
{
    BodyId body = 0;
    if (frame.type == FrameType::body) {
        std::string text;
        frame.values.read_all(body, text);
        bodies[body] = std::make_shared<const std::string>(std::move(text));
    } else if (frame.type == FrameType::forget_body) {
        frame.values.read_all(body);
        bodies.erase(body);
    } else {
        transport::remote::require_valid(frame.type == FrameType::request);
        transport::Token token = 0;
        transport::HttpRequest request{};
        frame.values.read_all(token, body, request);
        request.body = bodies.at(body);
        client.post(std::move(request), token);
    }
}

void report_responses(HttpClient &client, LaneLink &lane)
{
    for (transport::HttpResponse &response : client.advance()) {
        response.error.resize(clipped(response.error).size());
        lane.put(FrameType::response, response);
    }
}

} // namespace

void serve_http(LaneLink &lane, Frame open, HttpClient::Factory create)
{
    using transport::AddressPolicy;
    transport::remote::HttpTarget target;
    open.values.read_all(target);
    const auto permits =
        std::bind_front(&AddressPolicy::permits, AddressPolicy::parse(target.allowed_networks).value());
    // It is never destroyed, so that the lane hears of a failure at once.
    static HttpClient *const client = create({.proxy = target.proxy,
                                              .ca_file = target.ca_file,
                                              .permits = permits,
                                              .max_connections = target.max_connections,
                                              .on_progress = [&lane] { lane.beat(); }});
    lane.put(FrameType::opened, false);
    lane.finish(); // if the first request crashes this process, the lane must know that it had started

    Bodies bodies;
    for (bool has_responses = false;;
         has_responses = lane.wait({.socket = client->socket(), .deadline = client->next_deadline()})) {
        std::optional<Frame> frame = lane.next();
        if (frame && has_responses) { // the lane can then prepare its next requests while these are sent
            report_responses(*client, lane);
            lane.flush();
        }
        for (; frame; frame = lane.next())
            take_http_frame(*frame, bodies, *client);
        report_responses(*client, lane);
    }
}

} // namespace outbox::sender
