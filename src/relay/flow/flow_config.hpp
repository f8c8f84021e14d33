// The relay's options, completed by settings, as far as they govern delivery. Plain C++.
#pragma once

#include "relay/flow/batches.hpp"
#include "relay/flow/parking.hpp"
#include "relay/message/log_identity.hpp"
#include "relay/message/options.hpp"

namespace outbox::relay {

struct FlowConfig {
    RelayOptions options;
    LogIdentity log;
    BatchLimits batch;
    double max_rate = 0; // events per second of this lane; 0: no limit
    std::size_t max_in_flight = 0;
    std::size_t max_in_flight_bytes = 0;
    Ordering ordering = Ordering::strict;
    OnUnroutable on_unroutable = OnUnroutable::park;
    ParkingRules parking;
    bool operator==(const FlowConfig &) const = default;
};

} // namespace outbox::relay
