#include "relay/webhook_store/event_reader.hpp"

#include "relay/store/parked_table.hpp"

extern "C" {
#include "catalog/pg_type_d.h"
}

namespace outbox::webhook {

namespace {

constexpr std::size_t ids_per_query = 256;

log::EventQuery events_in_log{
    "SELECT * FROM outbox.event WHERE id = ANY ($2) ORDER BY id", 2, {INT4OID, INT8ARRAYOID}, nullptr};
// Only the chunk with the first of the IDs, whose events ascend.
log::EventQuery events_in_chunk{"SELECT e.* FROM outbox.overflow_chunk_of($2[1]), unnest(events) AS e"
                                " WHERE e.id = ANY ($2)",
                                2,
                                {INT4OID, INT8ARRAYOID},
                                nullptr};

} // namespace

EventReader::EventReader(const std::vector<Delivery> &deliveries)
{
    for (const Delivery &each : deliveries)
        wanted_.insert(each.event);
}

std::vector<log::EventId> EventReader::wanted_from(std::int64_t id) const
{
    std::vector<log::EventId> ids;
    for (auto next = wanted_.find(id); next != wanted_.end() && ids.size() < ids_per_query; ++next)
        ids.push_back({*next});
    return ids;
}

// An event is in the overflow before it leaves the log. So the log is read first, and each query has its own snapshot.
const log::EventView *EventReader::read(std::int64_t id)
{
    const auto keep = [&](const log::EventView &event) {
        found_.try_emplace(event.id.value, event);
        wanted_.erase(event.id.value);
        bytes_ += event.payload.size();
    };
    if (!found_.contains(id) && !not_in_log_.contains(id)) {
        const std::vector<log::EventId> ids = wanted_from(id);
        const log::EventId last = relay::read_by_ids(events_in_log, ids, max_bytes, keep).value_or(ids.back());
        not_in_log_.insert(wanted_.lower_bound(id), wanted_.upper_bound(std::max(id, last.value)));
    }
    if (!found_.contains(id))
        relay::read_by_ids(events_in_chunk, wanted_from(id), max_bytes, keep);
    const auto found = found_.find(id);
    return found == found_.end() ? nullptr : &found->second;
}

} // namespace outbox::webhook
