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

    std::string text() const
    {
        return (host.find(':') == std::string::npos ? host : "[" + host + "]") + ":" + std::to_string(port);
    }
    bool operator==(const Endpoint &) const = default;
};

} // namespace outbox::transport
