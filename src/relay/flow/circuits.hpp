// Applies base/failure_policy.hpp to a relay's lane. Plain C++.
//
// Each routing key that the broker refuses has a circuit, and so has the lane's handler or transform if it fails. A
// circuit exists while one of its failed events is pending. It is open while its policy backs off: the oldest events of
// its keys (parking.hpp calls them heads) then wait here, and only probes pass. Once it has closed, they leave a few at
// a time, and their tenants take turns. In a partial failure it opens again after each success, and moving all of them
// would take the lane's whole time.
//
// One full queue on a fanout exchange refuses every routing key, and each try leaves a duplicate in the healthy queues.
// So the routing keys of a lane share their evidence, and one probe a second.
#pragma once

#include "base/probe_hints.hpp"
#include "relay/flow/parked_row.hpp"

#include <set>
#include <span>

namespace outbox::relay {

class Circuits {
  public:
    // The name of the handler's or transform's circuit, which no routing key can have.
    static constexpr std::string_view function{"\0", 1};

    struct Failure : FailurePolicy::Failure {
        log::EventId id;
        bool is_full_again = false; // the route was working off the backlog of a full queue
        Origin origin{};
    };
    struct Head {
        log::EventId id;
        FailurePolicy::Try kind;
        std::size_t bytes;
        WallTime due; // of a retry. It is stored, so retries keep taking turns when workers do
        std::uint64_t key = 0;
        Origin origin{};
    };

    // With the longest outage first.
    std::vector<RoutePolicy> policies() const;
    // Takes the policies of an earlier session. Each applies once restore() names a failed event for it.
    void remember(std::span<const RoutePolicy> policies);
    void restore(std::string_view route, log::EventId failed);
    void probe_immediately();

    bool empty() const { return circuits_.empty(); }
    bool any_open() const { return open_ > 0; }
    bool is_open(std::string_view name) const;
    // Whether the route's events wait, at its own circuit or else at the function's.
    bool holds(std::string_view route) const { return is_open(gate_of(route)); }
    // The same, unless this event is a probe.
    bool bars(std::string_view route, log::EventId id) const;
    FailurePolicy policy(std::string_view name) const;
    ProbeHints &hints() { return hints_; }
    const ProbeHints &hints() const { return hints_; }
    // Forgetting this event would end a circuit.
    bool is_last_failure(std::string_view route, log::EventId id) const;

    Fault failed(std::string_view name, const Failure &failure, WallTime now);
    void succeeded(std::string_view name, log::EventId id, WallTime now, Origin origin = {});
    // These two are those of FailurePolicy, and do nothing without such a circuit.
    void count(std::string_view name, std::size_t waiting, int delivered, WallTime now);
    void retry_succeeded(std::string_view name, WallTime now);
    // The event is no longer pending, or now fails in a way that says nothing about an outage.
    void forget(std::string_view route, log::EventId id);
    void remove(std::string_view name);

    // These two require holds(). The second makes the event a probe immediately.
    void enqueue(std::string_view route, const Head &head);
    void let_pass(std::string_view route, log::EventId id);
    // The event neither waits here nor is a probe any longer.
    void withdraw(std::string_view route, log::EventId id);

    std::optional<WallTime> next_due(WallTime now) const;
    // Returns the heads that wait no longer: the probes that are due, and about `most` whose circuit has closed.
    std::vector<log::EventId> take_due(std::size_t most, WallTime now);

  private:
    class Queue {
      public:
        const std::map<log::EventId, Head> &heads() const { return heads_; }
        bool empty() const { return heads_.empty(); }
        log::EventId newest() const { return heads_.rbegin()->first; }
        // Of this tenant if it has any, or else of the one whose turn it is.
        log::EventId newest_of(std::optional<std::uint32_t> tenant);
        void add(const Head &head);
        bool erase(log::EventId id);
        // Gives the next tenant its turn, and returns the tenant's heads as pairs of it and their IDs.
        auto next_tenant();

      private:
        std::map<log::EventId, Head> heads_;
        std::set<std::pair<std::uint32_t, log::EventId>> by_tenant_;
        std::uint32_t last_tenant_ = 0;
    };
    struct Circuit {
        FailurePolicy policy;
        std::set<log::EventId> failed;
        std::set<log::EventId> probes;
        Queue untried;
        Queue retries;
        std::vector<log::EventId> promising; // they may have left `untried`
        std::optional<WallTime> probe_at;    // its entry in plan_
        bool is_open = false;
        bool is_failing = false; // counted in failing_routes_
        bool is_asked = false;
        bool probed_untried = false;
        bool probed_arrival = false;
        bool probes_smallest = false;
        std::set<std::uint32_t> bad_tenants; // that have failed while it was closed, as long as untried heads are left
        unsigned released = 0;
        log::EventId newest_probed;
        log::EventId backlog_end; // the newest untried event at the first probe; later ones have arrived since
        log::EventId closed_by;   // a probe, until an older event has succeeded too
        int passed_newest = 0;    // in a row
    };
    using Named = std::map<std::string, Circuit, std::less<>>::iterator;

    std::string_view gate_of(std::string_view route) const { return is_open(route) ? route : function; }
    static WallTime next_try(Named named, FailurePolicy::Try kind);
    static log::EventId choose(Circuit &circuit, bool size_matters);
    static log::EventId next_to_release(Circuit &circuit);
    void release(Circuit &circuit, std::size_t most);
    void start_probe(Circuit &circuit, log::EventId id);
    std::optional<WallTime> next_probe(WallTime now) const;
    void update(Named named);

    ProbeHints hints_;
    std::map<std::string, Circuit, std::less<>> circuits_;
    std::map<std::uint64_t, FailurePolicy> remembered_;
    std::optional<FailurePolicy> unlisted_; // for the routes that RoutePolicies had no room for
    std::set<std::pair<WallTime, std::string_view>> plan_;
    std::set<std::string_view> closed_; // that still have heads
    std::vector<log::EventId> released_;
    int open_ = 0;
    int failing_routes_ = 0;
    WallTime probed_at_{}; // any route
    int extra_probes_ = 0; // two for each route that has just recovered
};

} // namespace outbox::relay
