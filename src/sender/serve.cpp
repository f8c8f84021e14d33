#include "sender/serve.hpp"

#include "base/option_error.hpp"
#include "transport/remote/sender_error.hpp"

namespace outbox::sender {

using transport::remote::Failure;
using transport::remote::protocol_version;
using transport::remote::require_valid;

namespace {

// The lane reports a difference itself.
bool has_same_version(LaneLink &lane)
{
    lane.put(FrameType::hello, protocol_version);
    Frame hello = lane.await_frame();
    require_valid(hello.type == FrameType::hello);
    std::uint32_t version = 0;
    hello.values.read_all(version);
    return version == protocol_version;
}

void serve_open_frame(LaneLink &lane, const LoadModule &load_module)
{
    const Frame open = lane.await_frame();
    if (open.type == FrameType::open_consumer)
        return serve_consumer(lane, open);
    void *entry = load_module();
    if (open.type == FrameType::open_http)
        serve_http(lane, open, reinterpret_cast<transport::HttpClient::Factory>(entry));
    require_valid(open.type == FrameType::open_publisher);
    serve_publisher(lane, open, reinterpret_cast<transport::PublisherFactory>(entry));
}

Failure failure_of(const std::exception &error)
{
    Failure failure{.message = std::string(clipped(error.what()))};
    if (const auto *own = dynamic_cast<const transport::remote::SenderError *>(&error)) {
        failure.hint = clipped(own->hint());
    } else if (const auto *lost = dynamic_cast<const transport::Error *>(&error)) {
        failure.cause = Failure::Cause::connection;
        failure.kind = lost->kind();
        failure.reply_code = lost->reply_code();
    } else if (const auto *invalid = dynamic_cast<const relay::OptionError *>(&error)) {
        failure.cause = Failure::Cause::option;
        failure.hint = clipped(invalid->hint());
    }
    return failure;
}

} // namespace

void serve(int socket, const LoadModule &load_module)
{
    LaneLink lane(socket);
    try {
        if (has_same_version(lane))
            serve_open_frame(lane, load_module);
    } catch (const LaneGone &) {
        return;
    } catch (const std::exception &error) {
        lane.put(FrameType::failure, failure_of(error));
    }
    lane.finish();
}

} // namespace outbox::sender
