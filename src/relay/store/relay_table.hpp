// outbox.relay as the workers read it (C++ regime, inside a transaction).
#pragma once

#include "log/read/position.hpp"
#include "pg/json_options.hpp"
#include "relay/message/options.hpp"
#include "worker/registry.hpp"

#include <optional>
#include <string>
#include <vector>

namespace outbox::relay {

// Who paused a relay; the texts are for people.
struct Pause {
    std::string by;
    std::string since;
    std::string reason; // empty: none was given
    bool operator==(const Pause &) const = default;
};

struct Relay {
    int relay_id;
    std::string name;
    bool at_home;     // it relays this database's log, and did not come with a dump or a copied database
    int lanes;        // at work
    int wanted_lanes; // by the options
    std::optional<log::Snapshot> lanes_change;
    std::optional<Pause> pause; // nullopt: it is not paused
    std::string resumed_by;     // who ended the last one
    log::Position start;        // it passes over what this has settled: events that were there before it
    LaneKind kind = LaneKind::relay;
    bool is_dormant = false;   // an unused `default` beside another destination: see outbox.is_dormant()
    bool has_consumer = false; // its clients do the work of its lanes, so it needs no worker

    // Its lanes are to run.
    bool is_active() const { return at_home && !pause && !is_dormant; }
    const char *noun() const { return noun_of(kind); }
};

// The relay that needs no set-up: its row is written before the first event is published, unless it was dropped.
constexpr const char *default_relay = "default";
constexpr int default_relay_id = 1;
void ensure_default_relay();
// Whether that row is yet to be written.
bool awaits_default_relay();
// From now on it holds its events in the log, even without a broker.
void mark_default_relay_used();

// The relay's id. Raises undefined_object. The relay `default` has one before its first event, when it has no row yet.
int find_relay(const std::string &name);
// The only or the first row that the query finds for the name.
int find_relay_by(const std::string &query, const std::string &name);

// A SQL condition on the column `options` of outbox.relay. A caller may have no right to execute
// outbox.relay_kind().
std::string is_kind(RelayKind kind);

std::vector<Relay> load_relays();
// Relays, inboxes and pulls. They take their ids from one sequence.
std::vector<Relay> load_supervised();
bool has_running_jobs();
std::optional<Relay> load_relay(int relay_id, LaneKind kind = LaneKind::relay);

// Of those that outbox.declare_queue() has declared for the relay. The names are in UTF-8.
std::vector<std::string> load_queues_with_dead_letters(int relay_id);

// The options as they were given: pairs of key and JSON value.
std::vector<Option> load_options(int relay_id);
// The same of the object that a query returns in its column `options`. argument is its $1, a text.
std::vector<Option> options_of(const std::string &source, const std::string &argument);
// Changes whenever the relay's row does. Much cheaper than load_options().
std::string relay_version(int relay_id);
constexpr const char *gone_relay_version = "gone";

} // namespace outbox::relay
