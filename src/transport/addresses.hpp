// The addresses of a host, and what connecting to each of them in turn has in common with and without TLS.
#pragma once

#include "transport/endpoint.hpp"

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>

#include <netdb.h>

namespace outbox::transport {

struct FreeAddresses {
    void operator()(addrinfo *list) const { freeaddrinfo(list); }
};
using Addresses = std::unique_ptr<addrinfo, FreeAddresses>;

// The resolver's own defaults (5 s, twice, for each name server) would outlast any deadline: one try of a second
// each. res_init() reads a changed resolv.conf, and takes the limits back: a session has look-ups of its own.
// musl ignores these limits. Its lookups end after the timeout in resolv.conf, which is 5 s by default.
class BoundResolver {
  public:
    explicit BoundResolver(std::chrono::steady_clock::time_point deadline);
    ~BoundResolver();
    BoundResolver(const BoundResolver &) = delete;
    BoundResolver &operator=(const BoundResolver &) = delete;
};

// Keeps the deadline with musl too. Throws Error::Kind::unreachable.
Addresses resolve(const Endpoint &endpoint, std::chrono::steady_clock::time_point deadline);

// When to give up this address, so that one that swallows packets does not hide those that follow it in the list.
std::chrono::steady_clock::time_point share_of(const addrinfo &address, std::chrono::steady_clock::time_point deadline);

std::chrono::milliseconds time_left(std::chrono::steady_clock::time_point deadline);

// Keep-alive, no Nagle's delay, a large send buffer.
void tune_socket(int fd);

} // namespace outbox::transport
