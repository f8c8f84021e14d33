// Chooses the host and credentials of the next connection to a broker, for publishers and consumers. It stays with a
// host while that works, and tries the others in order after a failure.
#pragma once

#include "relay/broker/relay_broker.hpp"

namespace outbox::relay {

class BrokerHosts {
  public:
    RelayBroker broker;

    transport::Endpoint endpoint() const
    {
        const auto &endpoints = broker.target.url.endpoints;
        transport::Endpoint endpoint = endpoints[host_ % endpoints.size()];
        endpoint.first_address = address_;
        return endpoint;
    }

    // The target with freshly read credentials. Throws OptionError, pg::Error.
    transport::Target prepare()
    {
        host_ %= broker.target.url.endpoints.size();
        transport::Target target = broker.target;
        read_credentials(broker.credentials, std::chrono::steady_clock::now() + target.connect_timeout, &target.url);
        return target;
    }

    void succeeded() { failed_ = 0; }

    // Moves to the next host. False: all have failed, so the caller should back off.
    bool next()
    {
        ++host_;
        if (++failed_ < broker.target.url.endpoints.size())
            return true;
        failed_ = 0;
        ++address_;
        return false;
    }

  private:
    std::size_t host_ = 0;
    std::size_t failed_ = 0;  // hosts in a row
    std::size_t address_ = 0; // where to begin, if a host has several
};

} // namespace outbox::relay
