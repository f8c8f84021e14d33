// Finds the events of deliveries by their IDs, in the log or in outbox.webhook_overflow. It reads ahead, up to a limit
// on their size. C++ regime, inside a transaction.
#pragma once

#include "log/owned_event.hpp"
#include "relay/webhook/endpoint.hpp"

#include <set>

namespace outbox::webhook {

class EventReader {
  public:
    explicit EventReader(const std::vector<Delivery> &deliveries);

    // False if that would take the reader over its limit. The first event can always be read.
    bool may_read(std::int64_t id) const { return bytes_ < max_bytes || found_.contains(id); }
    // Null if the event no longer exists.
    const log::EventView *read(std::int64_t id);

  private:
    // Of payload for one endpoint, so that several have their turn before the scheduler must write.
    static constexpr std::size_t max_bytes = 512 << 10;

    std::vector<log::EventId> wanted_from(std::int64_t id) const;

    std::set<std::int64_t> wanted_;
    std::set<std::int64_t> not_in_log_;
    std::unordered_map<std::int64_t, log::OwnedEvent> found_;
    std::size_t bytes_ = 0;
};

} // namespace outbox::webhook
