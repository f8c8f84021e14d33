#include "consumer/outcome.hpp"

#include "consumer/one_per_key.hpp"

#include <unordered_map>

namespace outbox::consumer {

namespace {

pg::Error not_in_batch(const Batch &batch, std::string_view event_id)
{
    return {"event " + std::string(event_id) + " is not in the batch of relay \"" + batch.relay.name + "\"",
            ERRCODE_UNDEFINED_OBJECT, "Pass the event_id of a row that the last outbox.receive() returned."};
}

std::string event_at(const Batch &batch, std::size_t place)
{
    return "event " + std::string(batch.deliveries[place].event->event_id);
}

// The IDs may come in any order, and a join may repeat one.
std::vector<Fate> fates_of(const Batch &batch, const std::vector<std::string> &handled)
{
    std::unordered_map<std::string_view, std::size_t> places(batch.deliveries.size());
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
        places.emplace(batch.deliveries[place].event->event_id, place);
    std::vector fates(batch.deliveries.size(), Fate::again);
    for (const std::string &event_id : handled) {
        const auto found = places.find(event_id);
        if (found == places.end())
            throw not_in_batch(batch, event_id);
        fates[found->second] = Fate::acknowledged;
    }
    return fates;
}

// A query that can hide or reorder events gets only one of each key, so here the client itself has passed one over.
void require_key_order(const Batch &batch, const std::vector<Fate> &fates)
{
    std::unordered_map<relay::OrderingKey, std::size_t> latest(batch.deliveries.size());
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place) {
        const relay::OrderingKey key = batch.deliveries[place].row.key;
        const std::size_t earlier = key ? std::exchange(latest.try_emplace(key, place).first->second, place) : place;
        if (earlier == place || fates[place] == Fate::again)
            continue;
        if (fates[earlier] != Fate::acknowledged) {
            note_order_error(batch);
            throw pg::Error(event_at(batch, place) + " was handled before " + event_at(batch, earlier) +
                                ", which precedes it in its ordering key",
                            ERRCODE_INVALID_PARAMETER_VALUE,
                            "Handle the events in their order, and stop at one that fails. Also name the events that "
                            "need no work.");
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
    if (statement.has_hidden_all() && outcome.count(Fate::again) == outcome.fates.size()) {
        for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
            if (id_of(batch.deliveries[place]) <= omissions.newest)
                outcome.fates[place] = Fate::hidden;
    } else {
        outcome.fates.front() = Fate::left_out;
    }
    omissions = {};
}

std::size_t place_in(const Batch &batch, std::string_view event_id)
{
    const auto found =
        std::ranges::find(batch.deliveries, event_id, [](const auto &each) { return each.event->event_id; });
    if (found == batch.deliveries.end())
        throw not_in_batch(batch, event_id);
    return found - batch.deliveries.begin();
}

} // namespace

Outcome outcome_for_all(const Batch &batch, Fate fate)
{
    return {std::vector(batch.deliveries.size(), fate), {}, batch.failures.omissions};
}

Outcome outcome_of_named(const Batch &batch, const Statement &statement, const NamedEvents &named)
{
    const auto event_id_of = [](const Delivery &delivery) { return delivery.event->event_id; };
    if (!named.failed && named.error.empty() &&
        std::ranges::equal(batch.deliveries, named.handled, std::equal_to<>(), event_id_of))
        return outcome_for_all(batch, Fate::acknowledged); // the usual case needs no lookups
    Outcome outcome{fates_of(batch, named.handled), named.error, batch.failures.omissions};
    if (named.failed && std::exchange(outcome.fates[place_in(batch, *named.failed)], Fate::failed) != Fate::again)
        throw pg::Error("event " + *named.failed + " is named both as handled and as failed",
                        ERRCODE_INVALID_PARAMETER_VALUE, "Add an event to event_ids only after it has been handled.");
    require_key_order(batch, outcome.fates);
    if (!outcome.fates.empty() && outcome.fates.front() == Fate::again && !outcome.is_postponed())
        count_omission(batch, statement, outcome);
    return outcome;
}

} // namespace outbox::consumer
