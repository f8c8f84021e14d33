// The parked events of a lane, as small entries that mirror outbox.parked: who waits for whom, and who is tried when.
// Plain C++; the events themselves are only in the table.
//
//   key      Its entries go out in the order of their ids. The first is its head; the others wait for it. While one
//            of them is not loaded, every new event of the key must be put behind it.
//   route    A routing key. It is held when no queue takes it. Its events are then parked without being sent, and use
//            no attempts. One head at a time is the probe, tried with a growing wait; once that is delivered, all its
//            heads are due. Other failures may open a circuit (circuits.hpp), at which heads wait in a similar way.
//   barred   A held route whose failure applies to all its events, as just described. That is not so if RabbitMQ has
//            returned a message, because an exchange may route by headers. Each head is then sent once before it
//            waits for the probe, and the probe takes further heads along, so that all are tried in turn.
//   loaded   An entry that due() gave out has a claim (claims.hpp), until its outcome is known or it is unloaded.
//   flowing  A key whose last outcome was a delivery or an expiry: the entries behind its head are loaded with it.
//   on disk  A row without an entry. There are at most about max_parked entries (parking_memory.cpp).
//
// What changes in the table is left in the ParkedChanges, for the record of progress that passes the events.
#pragma once

#include "base/retry_pace.hpp"
#include "relay/flow/circuits.hpp"
#include "relay/flow/parked_row.hpp"

#include <functional>
#include <set>
#include <string_view>
#include <unordered_map>

namespace outbox::relay {

struct ParkingRules {
    std::size_t max_parked = 100'000;
    int max_attempts = 20;
    std::chrono::seconds unroutable_ttl{172'800};
    bool dead_blocks = false; // a dead event keeps its key waiting
    bool operator==(const ParkingRules &) const = default;
    // With fewer, the rows on disk would take too long to get their turns.
    std::size_t max_entries() const { return std::max<std::size_t>(max_parked, 1000); }
    AttemptLimit attempt_limit() const { return {max_attempts}; }
};

class Parking {
  public:
    // An event that is to be parked, or is: then it was loaded.
    struct Event {
        log::EventId id;
        OrderingKey key;
        std::string_view routing_key;
        bool late = false;
        std::size_t bytes = 0;
        Origin origin{};
    };
    enum class Fate : std::uint8_t { parked, dead };
    // Who has refused an event: the broker, or the lane's handler or transform.
    enum class Refuser : std::uint8_t { broker, function };

    static constexpr std::chrono::seconds longest_probe_wait{60};
    // How many heads a probe takes along for each second that it has waited, unless its route is barred.
    static constexpr std::size_t heads_per_second = 16;

    // See Publisher::fails_by_route(). Empty: true for every route.
    using FailsByRoute = std::function<bool(const std::string &)>;

    Parking(const ParkingRules &rules, ParkedChanges &changes, FailsByRoute fails_by_route = {})
        : rules_(rules), changes_(&changes), fails_by_route_(std::move(fails_by_route))
    {
    }
    Parking(Parking &&) = default;
    Parking &operator=(Parking &&) = default;

    // First, takes over the rows of the table that are parked or blocking; then begins with what is due.
    void restore(const ParkedRow &row);
    // asked: somebody has decided about parked events, so each routing key that is held is tried at once.
    void begin(WallTime now, bool asked = false);

    // Keeps what its predecessor in this session has learned. Call it before begin().
    void take_history(const Parking &former);

    bool empty() const { return entries_.empty() && !has_rows_on_disk_; }
    std::size_t size() const { return entries_.size() + on_disk_; }
    // It has grown by max_parked since the last delivery, so the rest of the backlog had better stay in the log.
    bool full() const { return size() >= size_at_delivery_ + rules_.max_parked; }
    bool contains(log::EventId id) const { return entries_.contains(id); }
    // A new event of the key must be put behind those that are parked.
    bool holds_key(const OrderingKey &key) const;
    // The event is not to be sent, because its routing key is barred or a circuit is open; a probe is.
    bool holds_route(log::EventId id, std::string_view routing_key) const;
    bool late(log::EventId id) const { return entries_.at(id).late; }
    RetryPace &pace() { return pace_; }
    Circuits &circuits() { return circuits_; }
    const Circuits &circuits() const { return circuits_; }
    // The route was full, has not worked off its events, and has since accepted a message of about this size. A refusal
    // then means that it is full again.
    bool is_recovering(std::string_view routing_key, std::size_t bytes) const;
    bool was_refused(log::EventId id) const { return entries_.at(id).reason == Reason::refused; }
    // Routing keys that no queue takes, `most` at most.
    std::vector<std::string> held_routes(std::size_t most) const;

    // Whose fault a refusal is. Call it once for each message, with its first event, and before refused().
    Fault judge(const Event &event, Refuser refuser, bool is_full_again, WallTime now);

    // What happened to an event that was sent, or could not be.
    void delivered(const Event &event, WallTime now);
    // It needs no message. That releases the events behind it, but says nothing about its route.
    void skipped(const Event &event, WallTime now);
    void dropped(log::EventId id, WallTime now); // it is settled, and no queue has it
    Fate returned(const Event &event, const std::string &error, WallTime now);
    Fate refused(const Event &event, const std::string &error, WallTime now, Fault fault = Fault::event,
                 Refuser refuser = Refuser::broker);
    Fate unfit(const Event &event, const std::string &error, WallTime now);
    // Not sent: its key or its routing key is held.
    void put_behind(const Event &event, WallTime now);
    // The same for an event that has just been read from the log.
    void put_new_behind(const Event &event, WallTime now);
    // An event of the key behind that id was delivered: those parked before it come late.
    void overtaken(const OrderingKey &key, log::EventId by);

    // Loads what is due, `most` at most: the ids. They may be of any order.
    std::vector<log::EventId> due(std::size_t most, WallTime now);
    // When the next one is due; nullopt: nothing waits for a time. Long past: at once.
    std::optional<WallTime> next_due(WallTime now) const;
    // An entry that has a claim already.
    void loaded(log::EventId id);
    // An entry that was loaded and not tried goes back.
    void unload(log::EventId id, WallTime now);
    // Somebody took the row away.
    void forget(log::EventId id, WallTime now);

    // Gives up what has been unroutable for too long; the number of them.
    std::size_t expire(WallTime now);

    // While this holds, the caller must look up the keys of new events in the table, and bring rows back in turn.
    bool has_rows_on_disk() const { return has_rows_on_disk_; }
    // About so many more rows are on disk.
    void note_rows_on_disk(std::size_t rows);
    void note_all_in_memory();
    std::size_t entries() const { return entries_.size(); }
    std::uint64_t evictions() const { return evictions_; }
    bool knows(std::uint64_t key) const { return keys_.contains(key); }
    // The key may have rows on disk, so its new events go there too.
    void expect_rows(std::uint64_t key);
    // The keys that wait for such rows, because they have no entry.
    const std::set<std::uint64_t> &wanted_keys() const { return wanted_keys_; }
    // Takes the oldest rows of a key in their order, or one row without a key. Then the key needs end_rows().
    void take_from_disk(const ParkedRow &row, WallTime now);
    void end_rows(std::uint64_t key, bool has_more);
    bool must_shed() const { return entries_.size() > std::max(rules_.max_entries(), kept_by_shed_); }
    // Then leaves some entries to the disk. Their changes must have been written.
    void shed(const Claims &claims);

  private:
    struct Entry;
    struct Key {
        std::set<log::EventId> ids;
        std::size_t unloaded = 0;
        bool flowing = false;
        bool has_more = false; // on disk, behind those in `ids`
    };
    struct Route {
        const std::string *name = nullptr;
        std::size_t entries = 0;
        bool held = false;
        std::size_t accepted = 0; // the largest event delivered since it was full, in bytes
        std::chrono::seconds wait{0};
        WallTime probe_at{};
        std::set<log::EventId> heads; // kept back while the route is held
        std::optional<log::EventId> probe;
        log::EventId last_probe;
    };
    // Why a head is due although its route may be held, or its circuit open. It lasts until the head's next outcome.
    enum class Retry : std::uint8_t { none, with_probe, released };
    struct Entry {
        OrderingKey key;
        Route *route = nullptr;
        Reason reason = Reason::waiting;
        Retry retry = Retry::none;
        bool wait_counts = false; // toward unroutable_ttl
        bool dead = false;        // blocking
        bool late = false;
        bool loaded = false;
        bool scheduled = false; // in due_ or ready_, at `due`
        int attempts = 0;
        std::uint64_t arrival = 0; // in memory; later ones have a higher number
        std::size_t bytes = 0;     // 0: not known
        Origin origin{};
        WallTime next{};
        WallTime since{};
        WallTime due{};
    };

    Route &route_of(std::string_view name);
    bool fails_by_route(const Route &route) const { return !fails_by_route_ || fails_by_route_(*route.name); }
    bool is_barred(const Route &route) const;
    bool shows_recovery(const Route &route, log::EventId id) const;
    static bool awaits_queue(const Entry &entry) { return entry.reason == Reason::unroutable && entry.route->held; }
    void hold(Route &route, log::EventId id, WallTime now);
    void free(Route &route, WallTime now);
    void plan_probe(Route &route);
    void withdraw_probe(Route &route);
    std::size_t probe_size(const Route &route) const;
    void accompany_probe(Route &route, log::EventId probe);
    void reset(Route &route);

    Entry &insert(log::EventId id, const OrderingKey &key, std::string_view routing_key);
    Entry &insert(const ParkedRow &row);
    std::pair<Entry &, bool> admit(const Event &event);
    void change_route(log::EventId id, Entry &entry, std::string_view routing_key);
    void leave(Route &route);
    void keep(log::EventId id, Entry &entry, bool is_new, const std::string &error, WallTime now);
    Fate give_up(log::EventId id, Entry &entry, bool is_new, const std::string &error, WallTime now);
    void erase(log::EventId id, WallTime now);
    void remove_entry(log::EventId id);
    void evict(log::EventId id);
    void evict_keys(std::vector<log::EventId> heads, std::size_t target);
    void count(std::string_view routing_key, int delivered, WallTime now);
    void count_wait_of_next(log::EventId id, const OrderingKey &key);
    static void set_reason(Entry &entry, Reason reason, WallTime now);

    bool is_head(log::EventId id, const Entry &entry) const;
    void become_unroutable(log::EventId id, Entry &entry, WallTime now);
    void schedule(log::EventId id, Entry &entry, WallTime now);
    void reschedule(log::EventId id, Entry &entry, WallTime now);
    void schedule_at(log::EventId id, Entry &entry, WallTime due);
    void unschedule(log::EventId id, Entry &entry);
    std::size_t room_to_load(std::size_t wanted) const;
    void collect_due(WallTime now);
    log::EventId next_ready();
    void release_probe(Route &route, log::EventId id);
    void load(log::EventId id, Entry &entry);
    void load_followers(log::EventId head, const Key &key, std::size_t most, std::vector<log::EventId> &ids);
    void mark_unloaded(Entry &entry);
    static ParkedRow row_of(log::EventId id, const Entry &entry, const std::string &error);

    ParkingRules rules_;
    ParkedChanges *changes_;
    FailsByRoute fails_by_route_;
    std::map<log::EventId, Entry> entries_;
    std::unordered_map<std::uint64_t, Key> keys_;
    std::map<std::string, Route, std::less<>> routes_; // of every entry; they stay where they are
    std::size_t held_routes_ = 0;
    Circuits circuits_;
    std::set<std::pair<WallTime, log::EventId>> due_;
    // Their time has come. The tenants take turns, so that one with many failing events delays no other.
    std::set<std::tuple<std::uint32_t, WallTime, log::EventId>> ready_;
    std::uint32_t last_tenant_ = 0;
    RetryPace pace_;
    std::size_t loaded_ = 0;
    std::size_t size_at_delivery_ = 0;
    std::size_t on_disk_ = 0; // an estimate
    bool has_rows_on_disk_ = false;
    std::set<std::uint64_t> wanted_keys_;
    std::size_t kept_by_shed_ = 0; // more than max_parked if so many have claims
    std::uint64_t arrivals_ = 0;
    std::uint64_t evictions_ = 0;
};

} // namespace outbox::relay
