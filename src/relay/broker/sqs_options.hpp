// The server options of protocol sqs, which has a region instead of hosts. Plain C++.
#pragma once

#include "relay/broker/protocols.hpp"

namespace outbox::relay {

// All throw OptionError.
std::string parse_region(const Option &option);

// Checks the option "endpoint", or derives it from "region". Moves an AWS account in its path to "account".
transport::Endpoint locate_sqs(ProtocolOptions &options);

void check_sqs(const RelayOptions &options);

} // namespace outbox::relay
