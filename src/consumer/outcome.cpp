#include "consumer/outcome.hpp"

#include "consumer/one_per_key.hpp"

#include <unordered_map>

namespace outbox::consumer {

namespace {

constexpr int unnamed = std::numeric_limits<int>::max();

pg::Error not_in_batch(const Batch &batch, std::string_view event_id)
{
    return {"event " + std::string(event_id) + " is not in the batch of relay \"" + batch.relay.name + "\"",
            ERRCODE_UNDEFINED_OBJECT, "Pass the event_id of a row that the last outbox.receive() returned."};
}

std::string event_at(const Batch &batch, std::size_t place)
{
    return "event " + std::string(batch.deliveries[place].event->event_id);
}

// For each delivery, where the client has first named it. A join may repeat an event.
std::vector<int> ranks_of(const Batch &batch, const std::vector<std::string> &event_ids)
{
    std::unordered_map<std::string_view, std::size_t> places(batch.deliveries.size());
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
        places.emplace(batch.deliveries[place].event->event_id, place);
    std::vector ranks(batch.deliveries.size(), unnamed);
    for (int rank = 0; rank < std::ssize(event_ids); ++rank) {
        const auto found = places.find(event_ids[rank]);
        if (found == places.end())
            throw not_in_batch(batch, event_ids[rank]);
        ranks[found->second] = std::min(ranks[found->second], rank);
    }
    return ranks;
}

// A client may keep its IDs in a set, so their order is evidence only against a query that can reorder rows.
void require_key_order(const Batch &batch, const PlanEffects &plan, const std::vector<int> &ranks,
                       const std::vector<Fate> &fates)
{
    const char *hint =
        plan.keeps_sequence()
            ? "Handle the events in their order, and stop at one that fails. Also name the events that need no work."
            : "Roll back, and receive again. Call outbox.receive() without a join, WHERE or ORDER BY, and read other "
              "tables in a second statement.";
    std::unordered_map<relay::OrderingKey, std::size_t> latest(batch.deliveries.size());
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
        const relay::OrderingKey key = batch.deliveries[place].row.key;
        const std::size_t earlier = key ? std::exchange(latest.try_emplace(key, place).first->second, place) : place;
        if (earlier == place || fates[place] == Fate::again)
            continue;
        if (fates[earlier] != Fate::acknowledged || (plan.reorders && ranks[earlier] > ranks[place])) {
            note_order_error(batch);
            throw pg::Error(event_at(batch, place) + " was handled before " + event_at(batch, earlier) +
                                ", which precedes it in its ordering key",
                            ERRCODE_INVALID_PARAMETER_VALUE, hint);
        }
    }
}

void count_omission(const Batch &batch, const Statement &statement, Outcome &outcome)
{
    const auto id_of = [](const Delivery &delivery) { return delivery.row.id; };
    Omissions &omissions = outcome.omissions;
    if (omissions.leader != id_of(batch.deliveries.front()))
        omissions = {id_of(batch.deliveries.front()), id_of(*std::ranges::max_element(batch.deliveries, {}, id_of))};
    if (++omissions.times < Omissions::times_to_fail)
        return;
    if (batch.has_one_per_key && statement.has_hidden_all() && outcome.count(Fate::again) == outcome.fates.size()) {
        for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
            if (id_of(batch.deliveries[place]) <= omissions.newest)
                outcome.fates[place] = Fate::hidden;
    } else {
        outcome.fates.front() = Fate::left_out;
    }
    omissions = {};
}

} // namespace

std::size_t place_in(const Batch &batch, std::string_view event_id)
{
    const auto found =
        std::ranges::find(batch.deliveries, event_id, [](const auto &each) { return each.event->event_id; });
    if (found == batch.deliveries.end())
        throw not_in_batch(batch, event_id);
    return found - batch.deliveries.begin();
}

Outcome outcome_of_prefix(const Batch &batch, std::size_t acknowledged, const std::string &error)
{
    Outcome outcome{std::vector(batch.deliveries.size(), Fate::again), error, batch.failures.omissions};
    std::fill_n(outcome.fates.begin(), acknowledged, Fate::acknowledged);
    if (!error.empty())
        outcome.fates.at(acknowledged) = Fate::failed;
    return outcome;
}

Outcome outcome_of_named(const Batch &batch, const Statement &statement, const NamedEvents &named)
{
    const auto event_id_of = [](const Delivery &delivery) { return delivery.event->event_id; };
    if (!named.failed && named.error.empty() &&
        std::ranges::equal(batch.deliveries, named.handled, std::equal_to<>(), event_id_of))
        return outcome_of_prefix(batch, named.handled.size()); // the usual case needs no lookups
    const std::vector<int> ranks = ranks_of(batch, named.handled);
    Outcome outcome{{}, named.error, batch.failures.omissions};
    for (const int rank : ranks)
        outcome.fates.push_back(rank == unnamed ? Fate::again : Fate::acknowledged);
    if (named.failed && std::exchange(outcome.fates[place_in(batch, *named.failed)], Fate::failed) != Fate::again)
        throw pg::Error("event " + *named.failed + " is named both as handled and as failed",
                        ERRCODE_INVALID_PARAMETER_VALUE, "Add an event to event_ids only after it has been handled.");
    require_key_order(batch, statement.plan, ranks, outcome.fates);
    if (!outcome.fates.empty() && outcome.fates.front() == Fate::again && !outcome.is_postponed())
        count_omission(batch, statement, outcome);
    return outcome;
}

} // namespace outbox::consumer
