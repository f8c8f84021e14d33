#include "inbox/processor.hpp"

#include "base/fnv1a.hpp"
#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "relay/message/envelope.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/worker.hpp"

#include <unordered_set>

extern "C" {
#include "access/xact.h"
}

namespace outbox::inbox {

using namespace std::chrono_literals;
using relay::in_transaction;
using transport::Clock;
using Kind = InboxItem::Kind;

namespace {

constexpr auto retry_time = 100ms; // then new messages get their turn
constexpr auto expire_interval = 10s;
constexpr std::size_t parking_batch = 1000;

relay::HandlerCall call_of(const InboxItem &item)
{
    return {pg::call([&] { return pg::to_utf8(item.envelope); }), item.depth};
}

std::uint64_t key_of(const InboxItem &item)
{
    return item.key_hash ? static_cast<std::uint64_t>(*item.key_hash) : fnv1a(item.id);
}

} // namespace

// Keeps users from changing the inbox during the transaction. False: one has just done so.
bool InboxProcessor::lock() const
{
    relay::require_extension(identity_);
    relay::wait_for_parked(identity_.relay_id);
    return relay::config_changes() == changes_seen_;
}

void InboxProcessor::reload()
{
    in_transaction("reading parked events", [&] {
        (void)lock();
        store_.reschedule();
        parked_ = store_.count_parked();
        parked_changed(true);
        if (policy_.is_backing_off() && relay::has_requested_retry(identity_.relay_id))
            policy_.resume_calls(relay::wall_now());
    });
    order_ = {};
    count_arrears(0);
}

// Events were parked, or have left. Once none awaits a retry, nothing is left that could end an outage.
void InboxProcessor::parked_changed(bool has_death)
{
    retry_at_ = {};
    is_counted_ = false;
    order_.expect_untried();
    if (has_death && !store_.awaits_retry())
        policy_.forget_failures();
}

Blame InboxProcessor::classify_failure(const InboxItem &item, const relay::HandlerFailure &failure,
                                       pg::Time first_failed_at, pg::Time began)
{
    if (failure.permanent)
        return {};
    const pg::Time now = relay::wall_now();
    order_.failed(began, now);
    const FailurePolicy::Failure reported{key_of(item), first_failed_at, full(), false,
                                          is_crowded(parked_, max_parked_)};
    return {policy_.failed(reported, now), policy_.grants_extra_try(reported, now)};
}

void InboxProcessor::count_arrears(std::int64_t handled)
{
    policy_.count(static_cast<std::int64_t>(parked_), handled, relay::wall_now());
}

void InboxProcessor::accept(std::vector<transport::Incoming> &messages)
{
    std::vector<InboxItem> items;
    auto next = messages.begin();
    in_transaction("decoding messages", [&] {
        relay::require_extension(identity_);
        // An event can be far larger than its message.
        const std::size_t limit = pg::settings::kilobytes(pg::settings::batch_bytes);
        for (std::size_t bytes = 0; next != messages.end() && bytes < limit; ++next) {
            Decoded decoded = decode(*next, options_);
            bytes += decoded.size;
            std::ranges::move(decoded.items, std::back_inserter(items));
            items.back().receipt = {next->tag, next->is_incomplete()};
        }
    });
    messages.erase(messages.begin(), next);
    items_ = std::move(items);
}

std::vector<InboxProcessor::Action> InboxProcessor::plan(std::span<const InboxItem> items, bool may_handle) const
{
    const std::vector<InboxStore::Known> known = store_.look_up(items);
    std::unordered_set<std::string_view> ids;
    std::unordered_set<KeyHash> held_keys;
    const auto decide = [&](const InboxItem &item, const InboxStore::Known &stored) {
        if (item.kind != Kind::event)
            return item.kind == Kind::filtered ? Action::filter : Action::park;
        if (stored.seen || !ids.insert(item.id).second)
            return Action::duplicate;
        if (item.failure && item.key_hash)
            held_keys.insert(item.key_hash);
        return !may_handle || item.failure || stored.key_is_held || held_keys.contains(item.key_hash) ? Action::park
                                                                                                      : Action::handle;
    };
    std::vector<Action> actions;
    actions.reserve(items.size());
    for (std::size_t i = 0; i < items.size(); ++i)
        actions.push_back(decide(items[i], known[i]));
    return actions;
}

void InboxProcessor::store(std::span<const InboxItem> items, std::span<const Action> actions)
{
    std::vector<std::string_view> new_ids;
    for (std::size_t i = 0; i < actions.size(); ++i) {
        if (items[i].kind == Kind::event && actions[i] != Action::duplicate)
            new_ids.emplace_back(items[i].id);
        if (actions[i] != Action::park)
            continue;
        const pg::Time began = relay::wall_now();
        const bool is_dead = store_.park(items[i]);
        parked_changed(is_dead);
        parked_ += is_dead ? 0 : 1;
        if (backs_off() && hints_.is_promising(key_of(items[i]), items[i].origin, policy_))
            order_.prefer({began, relay::wall_now()});
    }
    store_.mark_seen(new_ids);
}

std::vector<transport::Receipt> InboxProcessor::process(bool may_handle)
{
    if (!may_handle) {
        catching_up_ = true;
        retry_at_ = {};
    }
    may_handle = may_handle && !policy_.is_backing_off();
    const pg::Time began = relay::wall_now();
    const std::size_t size = may_handle ? std::max(runner_.batch_limit(), 2 * uncalled_) : parking_batch;
    const std::span<InboxItem> batch = std::span(items_).first(std::min(items_.size(), size));
    std::vector<std::size_t> called; // positions in the batch
    std::vector<Action> committed;
    auto failure = runner_.transaction([&] {
        if (!lock())
            return;
        std::vector<Action> actions = plan(batch, may_handle);
        std::vector<relay::HandlerCall> calls;
        for (std::size_t i = 0; i < batch.size(); ++i) {
            if (actions[i] != Action::handle)
                continue;
            if (calls.size() == runner_.batch_limit()) {
                actions.resize(i);
                break;
            }
            called.push_back(i);
            calls.push_back(call_of(batch[i]));
        }
        if (const std::size_t done = may_handle ? runner_.run(calls) : 0; done < calls.size())
            actions.resize(called[done]);
        store(batch, actions);
        ForceSyncCommit(); // workers commit asynchronously, but an acknowledged message does not come back
        committed = std::move(actions);
    });
    uncalled_ = called.empty() ? std::min(committed.size(), parking_batch / 2) : 0;
    if (failure) {
        classify_failure(batch[called.front()], *failure, {}, began); // a first failure counts, whoever is at fault
        batch[called.front()].failure = std::move(failure);           // the next batch parks it
    }
    const std::int64_t handled = std::ranges::count(committed, Action::handle);
    if (handled > 0)
        policy_.succeeded(relay::wall_now());
    if (!committed.empty())
        count_arrears(handled);

    std::vector<transport::Receipt> receipts;
    for (std::size_t i = 0; i < committed.size(); ++i) {
        count(committed[i], batch[i]);
        if (batch[i].receipt)
            receipts.push_back(*batch[i].receipt);
    }
    items_.erase(items_.begin(), items_.begin() + std::ssize(committed));
    display_.counts().published += std::ssize(receipts);
    return receipts;
}

void InboxProcessor::count(Action action, const InboxItem &item)
{
    stats::LaneStats &counts = display_.counts();
    counts.confirmed += action == Action::handle ? 1 : 0;
    counts.republished += action == Action::duplicate ? 1 : 0;
    counts.filtered += action == Action::filter ? 1 : 0;
    if (action == Action::handle && item.key_hash)
        hints_.delivered(key_of(item));
    if (item.failure)
        report(item, *item.failure);
}

void InboxProcessor::report(const InboxItem &item, const relay::HandlerFailure &failure)
{
    ++display_.counts().refused;
    if (item.kind == Kind::invalid)
        display_.error("dead letter: " + failure.error, "See outbox.inbox_parked.", "invalid");
    else
        display_.error("event " + item.id + ": " + failure.error, failure.hint, "failed");
}

// If no event may be tried now, it sets the time of the next look.
std::optional<InboxStore::Parked> InboxProcessor::choose_parked()
{
    const pg::Time now = relay::wall_now();
    pg::Time next = pg::Time::max();
    std::optional<InboxStore::Parked> due;
    const auto query = [&](const TryOrder::Search &search) {
        due = store_.next_due(search);
        return due ? std::optional(due->due_at) : std::nullopt;
    };
    if (order_.takes_turns(policy_, now))
        next = TryOrder::take_turns(policy_, default_pace, now,
                                    [&](Try kind) { return order_.find(kind, policy_, now, query); });
    else
        query({.due = {.until = now}});
    if (due)
        return due;
    next = std::min(next, store_.next_attempt_after(now).value_or(next));
    retry_at_ = next == pg::Time::max() ? Time::max() : Clock::now() + (next - now);
    return std::nullopt;
}

void InboxProcessor::retry_next()
{
    const pg::Time began = relay::wall_now();
    std::optional<InboxStore::Parked> due;
    bool handled = false;
    const auto failure = runner_.transaction([&] {
        if (!lock())
            return;
        due = choose_parked();
        if (!due)
            return;
        if (due->item.kind == Kind::invalid) { // redriven: the options may fit now
            std::vector<InboxItem> items = decode(restored(due->item.raw), options_).items;
            if (items.front().failure)
                return parked_changed(store_.charge(due->row, {}, *items.front().failure));
            for (InboxItem &item : items)
                if (item.key_hash) // it was unknown until now, so nothing has waited for this event
                    relay::add_late_member(item.envelope);
            store(items, plan(items, false));
            store_.remove(*due);
            parked_changed();
        } else if (runner_.run(std::array{call_of(due->item)}) == 1) {
            store_.remove(*due);
            handled = true;
        }
    });
    if (handled) {
        count(Action::handle, due->item);
        policy_.succeeded(relay::wall_now());
        if (due->first_failed_at != pg::Time{})
            policy_.retry_succeeded(relay::wall_now());
        parked_ -= std::min<std::size_t>(parked_, 1);
        count_arrears(1);
        parked_changed();
    }
    if (!failure)
        return;
    report(due->item, *failure);
    const Blame blame = classify_failure(due->item, *failure, due->first_failed_at, began);
    bool is_dead = false;
    in_transaction("recording a failure", [&] {
        (void)lock();
        is_dead = store_.charge(due->row, due->item.key_hash, *failure, blame);
        if (is_dead)
            parked_changed(true);
    });
    parked_ -= std::min<std::size_t>(parked_, is_dead ? 1 : 0);
    count_arrears(is_dead ? -1 : 0);
}

void InboxProcessor::maintain(bool has_messages)
{
    const Time start = Clock::now();
    // A probe also lets new messages go first, because it should take the newest.
    const bool gives_way = has_messages && order_.is_within_turn(relay::wall_now()) &&
                           (policy_.turn() == Try::first || policy_.is_backing_off());
    if (start >= retry_at_ && !gives_way) {
        while (Clock::now() >= retry_at_ && Clock::now() < start + retry_time &&
               relay::config_changes() == changes_seen_)
            retry_next();
        if (full() && !is_counted_) {
            in_transaction("reading parked events", [&] { parked_ = store_.count_parked(); });
            is_counted_ = true;
        }
        if (catching_up())
            in_transaction("reading parked events", [&] { catching_up_ = store_.awaits_first_attempt(); });
    }
    if (start < expire_at_)
        return;
    in_transaction("expiring message IDs", [&] {
        if (!lock() || store_.expire_seen(options_.dedup_retention))
            return;
        if (pg::settings::dead_retention > 0)
            store_.expire_dead(pg::settings::dead_retention);
        parked_changed();
        expire_at_ = start + std::min(expire_interval, std::chrono::seconds(options_.dedup_retention));
    });
}

} // namespace outbox::inbox
