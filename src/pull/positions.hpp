// What each destination has got, as the source of a pull knows it (sql_edition/17_pull.sql). C++ regime, outside a
// transaction; throws what a SourceSession and in_transaction() throw.
//
// A *position* is a floor, up to which a destination has got every event, and the events that it is still owed. A
// *checkpoint* tells the source how the positions have changed, once that is durable here. So a server that has only
// crashed is never behind its source.
//
// Any other server that gets the lease *inherits* the positions: a replacement, a restored backup, or a former holder.
// Its destinations then pass over what they have got from its predecessor (relay/store/inheritance.hpp). A server
// cannot know which of these it is, so after a start, or once the source has denied it the lease, it delivers nothing
// until it has the lease. That does not apply if no pulled event is pending, nor to a mere outage of the source.
#pragma once

#include "pull/source_table.hpp"

namespace outbox::pull {

// What the parts of a pull need from its worker.
struct PullContext {
    int pull_id;
    const Plan &plan;
    SourceSession::Attend attend;
    // Runs a function in a local transaction, in which the pull still exists. Its commit is flushed.
    std::function<void(const char *activity, const std::function<void()> &)> transact;
    std::function<void()> await_standby;
};

class Positions {
  public:
    explicit Positions(const PullContext &context) : context_(context) {}

    // Once this server has the lease. Returns the highest number that it has stored of that source, or 0.
    std::int64_t attach(const std::string &source);
    // Next, with what the source has said. It inherits the positions if necessary, and lets the destinations deliver.
    void confirm(SourceSession &session, std::int64_t seen, std::int64_t last_order, std::int64_t checkpoint);
    // The source has denied this server the lease.
    void revoke();
    // The connection has ended, so the source may have lost the last checkpoints.
    void forget_source() { told_.reset(); }

    // Inside the transaction that appends these rows: before that, and after it.
    void forget_renumbered(std::span<const SourceRow> rows) const;
    void note_appended(std::span<const SourceRow> rows);

    struct Checkpoint {
        SourceSession::Statement statement;
        bool frees_events = false; // one that was owed is no longer
    };
    // If its statement fails, call forget_source().
    Checkpoint prepare_checkpoint(SourceSession &session, const std::string &generation, std::int64_t seen);

    // These two are as of the last checkpoint.
    bool is_settled() const { return is_settled_; }
    bool has_owed_events() const { return has_owed_events_; }

    struct Position {
        std::optional<std::int64_t> floor;       // none: that of the name ""
        std::map<std::string, std::string> owed; // the state of each event_id
        bool operator==(const Position &) const = default;
    };
    using ByName = std::map<std::string, Position>; // in UTF-8

  private:
    const ByName &told(SourceSession &session);
    void inherit(const ByName &positions, std::int64_t through);
    void store_inherited(const ByName &positions, std::int64_t through) const;
    void give_up_dead(const std::optional<std::vector<std::string>> &event_ids) const;
    std::optional<std::int64_t> give_up_expired(std::int64_t after) const;
    ByName load_own();

    const PullContext &context_;
    std::string source_;
    std::optional<ByName> told_;
    std::int64_t told_checkpoint_ = 0;
    std::int64_t checkpoint_ = 0;        // the last that is recorded here
    std::int64_t inherited_through_ = 0; // 0: every destination has passed what was inherited
    bool was_attached_ = false;          // before this time, and to the same source
    bool has_returned_ = false;          // and another server had made checkpoints since
    bool is_settled_ = false;
    bool has_owed_events_ = false;
    bool is_revoked_ = false;
};

} // namespace outbox::pull
