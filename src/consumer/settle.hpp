// Writes the end of a batch. C++ regime, as the owner of the log, and with the lane's locks.
#pragma once

#include "consumer/outcome.hpp"

namespace outbox::consumer {

// The end of a batch, until its transaction commits.
struct Settlement {
    Outcome outcome;
    relay::WallTime at;
    Failures failures;       // after the batch
    std::int64_t parked = 0; // the change in the number of events that are parked or blocking
    std::string problem{};   // for outbox.stats(); may be empty
};

struct FailedDelivery {
    const Delivery *delivery;
    relay::ParkedRow row; // after the failure
};

// Updates the settlement's `failures`, and sets its `parked`.
std::vector<FailedDelivery> settle(const Batch &batch, Settlement &settlement);

} // namespace outbox::consumer
