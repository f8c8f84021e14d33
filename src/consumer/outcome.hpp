// Decides what the end of a batch means for each of its events. C++ regime.
//
// An event that outbox.ack_events() does not name comes again, and uses no attempt. But a WHERE always hides the same
// events, and they would fill every batch in the end. So an event fails once it has led three batches in a row without
// being named. If the query has hidden the whole batch, the others fail with it, or each would cost three more batches.
#pragma once

#include "consumer/batch.hpp"
#include "consumer/statement.hpp"

namespace outbox::consumer {

enum class Fate : std::uint8_t {
    again,
    acknowledged,
    failed,   // with the client's error
    left_out, // by the client, three times; the failure policy judges it like an error
    hidden,   // by the client's query, three times; that is never an outage
};

struct Outcome {
    std::vector<Fate> fates; // one for each delivery
    std::string error;       // UTF-8. If no event has failed with it, the client has postponed the rest.
    Omissions omissions;

    std::size_t count(Fate fate) const { return std::ranges::count(fates, fate); }
    bool is_postponed() const { return !error.empty() && count(Fate::failed) == 0; }
};

// The arguments of outbox.ack_events().
struct NamedEvents {
    std::vector<std::string> handled;
    std::optional<std::string> failed;
    std::string error;
};

Outcome outcome_for_all(const Batch &batch, Fate fate);
// Throws pg::Error if the result would break the order of a key.
Outcome outcome_of_named(const Batch &batch, const Statement &statement, const NamedEvents &named);

} // namespace outbox::consumer
