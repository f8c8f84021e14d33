// A relay with the option "consumer", as its clients read it. C++ regime.
#pragma once

#include "log/read/position.hpp"
#include "pg/postgres.hpp"
#include "relay/flow/parking.hpp"
#include "relay/message/options.hpp"

#include <memory>

namespace outbox::consumer {

struct ConsumerRelay {
    int relay_id = 0;
    std::string name;
    std::shared_ptr<const relay::RelayOptions> options; // the same object for as long as they stay the same
    int lanes = 1;
    std::optional<log::Snapshot> lanes_change; // relay/store/lanes_change.hpp
    bool is_paused = false;                    // also after a restore
    bool awaits_pull = false;                  // pull/positions.hpp
    Oid extension = InvalidOid;                // a new installation uses the same relay IDs

    // The keeper has to begin a change of the number of lanes, and needs them all to be free.
    bool awaits_keeper() const { return options->lanes != lanes && !lanes_change; }
    bool operator==(const ConsumerRelay &) const = default;
};

struct RelayState {
    ConsumerRelay relay;
    // Taken with the options, so a filter is never applied to events that were committed after a newer one. It does not
    // see the caller's own transaction, whose events must wait for its commit.
    log::Snapshot snapshot;
    bool has_parked_rows = false;
};

// Requires become_owner(). Returns nothing if there is no such relay with a consumer.
std::optional<RelayState> load_state(const std::string &name);

// Until the caller's subtransaction is rolled back, queries run as the owner of the log, with a worker's plans.
void become_owner();
// The same around writes, which have to stay.
void write_as_owner(const std::function<void()> &body);

// Throws pg::Error unless the relay exists, and the current user is its consumer. It leaves no lock behind.
ConsumerRelay open_relay(const std::string &name);
// Whether the current user is a member of its consumer role.
bool may_receive(const ConsumerRelay &relay);

} // namespace outbox::consumer
