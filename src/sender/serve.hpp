// The work of a sender, from its first frame to its last.
#pragma once

#include "sender/lane_link.hpp"

namespace outbox::sender {

// Returns the module's entry function, or throws SenderError.
using LoadModule = std::function<void *()>;

// Returns when the lane is gone, or after a failure has been reported to it.
void serve(int socket, const LoadModule &load_module);

// Each takes the values of its `open` frame, and ends only by an exception.
[[noreturn]] void serve_publisher(LaneLink &lane, Frame open, transport::PublisherFactory create);
[[noreturn]] void serve_http(LaneLink &lane, Frame open, transport::HttpClient::Factory create);

} // namespace outbox::sender
