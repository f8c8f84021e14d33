// The transactions of an inbox: it deduplicates, handles, parks and retries events. Every method may throw pg::Error
// and can then be called again.
//
// While the inbox backs off, it parks every new event, because the queue may expire it. The handler then gets only
// probes from the parked events (base/try_order.hpp).
#pragma once

#include "inbox/inbox_store.hpp"
#include "relay/lane/lane_display.hpp"

namespace outbox::inbox {

class InboxProcessor {
  public:
    using Time = transport::Clock::time_point;

    // `changes_seen`: config_changes() when the options were last found unchanged.
    InboxProcessor(const relay::LaneIdentity &identity, const InboxOptions &options, const relay::ParkingRules &rules,
                   relay::LaneDisplay &display, const std::uint32_t &changes_seen)
        : identity_(identity), options_(options), max_parked_(rules.max_parked), display_(display),
          changes_seen_(changes_seen), store_(identity.relay_id, rules), runner_(options.shared.handler)
    {
    }

    void check_handler() const { runner_.check(); }
    // Call at the start, and when a user may have changed parked events.
    void reload();

    // Decodes the first messages, up to about outbox_relay.batch_bytes of events, and removes them. Requires idle().
    void accept(std::vector<transport::Incoming> &messages);
    // Runs one batch; without `may_handle`, it parks the events instead. Returns the messages whose outcome is now
    // flushed to disk.
    std::vector<transport::Receipt> process(bool may_handle);
    // Retries parked events and expires old rows, for a short time, if that is due. `has_messages`: new ones wait for
    // their turn.
    void maintain(bool has_messages);

    bool idle() const { return items_.empty(); }
    bool full() const { return parked_ >= max_parked_; }
    // Events that were parked without an attempt may still be due.
    bool catching_up() const { return catching_up_ && !policy_.is_backing_off(); }
    bool backs_off() const { return policy_.is_backing_off(); }
    Time next_retry() const { return retry_at_; }
    Time next_deadline() const { return std::min(retry_at_, expire_at_); }

  private:
    enum class Action { handle, park, duplicate, filter };

    bool lock() const;
    std::vector<Action> plan(std::span<const InboxItem> items, bool may_handle) const;
    void store(std::span<const InboxItem> items, std::span<const Action> actions);
    void count(Action action, const InboxItem &item);
    Blame classify_failure(const InboxItem &item, const relay::HandlerFailure &failure, pg::Time first_failed_at,
                           pg::Time began);
    void count_arrears(std::int64_t handled);
    void parked_changed(bool has_death = false);
    std::optional<InboxStore::Parked> choose_parked();
    void retry_next();
    void report(const InboxItem &item, const relay::HandlerFailure &failure);

    const relay::LaneIdentity &identity_;
    const InboxOptions &options_;
    std::size_t max_parked_;
    relay::LaneDisplay &display_;
    const std::uint32_t &changes_seen_;
    InboxStore store_;
    relay::HandlerRunner runner_;
    FailurePolicy &policy_ = display_.counts().routes[0].policy;
    TryOrder order_;
    ProbeHints hints_;
    std::vector<InboxItem> items_;
    // Of the last batch, if it needed no call. The runner's limit is 1 after a failure and grows only with calls, so
    // the events behind a failed one would get a commit each.
    std::size_t uncalled_ = 0;
    std::size_t parked_ = 0;  // an upper bound, which is corrected when it reaches the limit
    bool is_counted_ = false; // parked_ is exact
    bool catching_up_ = false;
    Time retry_at_{};
    Time expire_at_{};
};

} // namespace outbox::inbox
