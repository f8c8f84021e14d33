// Writes the end of a batch. C++ regime, as the owner of the log, and with the lane's locks.
#pragma once

#include "consumer/outcome.hpp"

namespace outbox::consumer {

struct FailedDelivery {
    const Delivery *delivery;
    relay::ParkedRow row; // after the failure
};

// Updates `failures`.
std::vector<FailedDelivery> settle(const Batch &batch, const Outcome &outcome, Failures &failures);

} // namespace outbox::consumer
