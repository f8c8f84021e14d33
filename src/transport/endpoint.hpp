#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

namespace outbox::transport {

// One place where the broker, or one node of its cluster, listens.
struct Endpoint {
    std::string host = "localhost";
    std::uint16_t port = 5672;
    std::size_t first_address = 0; // of a host that has several: the one to begin with, counted round
    bool operator==(const Endpoint &) const = default;
};

} // namespace outbox::transport
