// What a lane works with: its relay's options, and the settings where these say nothing, as they are now.
#pragma once

#include "pg/postgres.hpp"
#include "relay/broker/destination.hpp"
#include "relay/flow/flow_config.hpp"

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <stdexcept>
#include <string>

namespace outbox::relay {

struct LaneConfig : FlowConfig {
    std::optional<unsigned> destination; // the version of its parameters; nullopt: none are set
    bool awaits_exchange = false;        // it then has no destination either (shared_target.hpp)
    std::string awaited_pull;            // nothing is delivered until it has its lease (pull/positions.hpp)
    const Protocol *protocol = &protocol_named("amqp");
    int lanes = 1;
    std::optional<log::Snapshot> limit; // nothing is read that is not visible in it (lanes_change.hpp)
    std::size_t batch_size = 0;
    std::chrono::milliseconds read_linger{0}; // a batch lingers after it is read
    std::int64_t options_hash = 0;
    std::int64_t webhook_ca_stamp = 0;
    bool operator==(const LaneConfig &) const = default;
};

// The extension that the lane began with, or its relay, is no more: there is nothing left for it to do.
class Gone : public std::runtime_error {
  public:
    using std::runtime_error::runtime_error;
};

// There is nothing for the lane to do for now: its relay is paused, or is to have another number of lanes. The keeper
// starts it again when there is.
class Dismissed : public std::runtime_error {
  public:
    using std::runtime_error::runtime_error;
};

struct LaneIdentity {
    Oid extension;
    int relay_id;
    std::string relay_name;
    int lane;
    const char *noun; // "relay" or "inbox"
};

// The options, completed by the settings.
ParkingRules parking_rules(const RelayOptions &options);

// Reads both, in a transaction of its own. Throws Gone, Dismissed, OptionError, pg::Error.
LaneConfig load_config(const LaneIdentity &identity, Destination &destination);

// Counts up when something may have changed that a configuration is made of, but for settings.
std::uint32_t config_changes();
// Of servers and user mappings, a process hears when a transaction begins: outside of any, a worker that starts none
// for long begins one.
void hear_of_changes();

// Inside a transaction: throws Gone unless the extension is the one the lane began with.
void require_extension(const LaneIdentity &identity);

} // namespace outbox::relay
