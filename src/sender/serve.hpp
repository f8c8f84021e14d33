// The work of a sender, from its first frame to its last.
#pragma once

#include "sender/lane_link.hpp"

namespace outbox::sender {

// Returns the module's entry function, or throws SenderError.
using LoadModule = std::function<void *()>;

// Returns when the lane is gone, or has got the last frame.
void serve(int socket, const LoadModule &load_module);

// Each takes the values of its `open` frame, and ends only by an exception.
[[noreturn]] void serve_publisher(LaneLink &lane, Frame open, transport::PublisherFactory create);
[[noreturn]] void serve_http(LaneLink &lane, Frame open, transport::HttpClient::Factory create);
// It needs no module, and also returns if the inbox asks for that.
void serve_consumer(LaneLink &lane, Frame open);

} // namespace outbox::sender
