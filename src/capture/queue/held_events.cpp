#include "capture/queue/held_events.hpp"

#include "capture/event/emitted_ids.hpp"
#include "capture/event/failure.hpp"
#include "capture/queue/sorted_events.hpp"
#include "stats/capture_counts.hpp"

#include <bit>

extern "C" {
#include "utils/memutils.h"
}

namespace outbox::capture {

struct HeldEvents::Place {
    std::int64_t position;
    CommandId command;
};

// Both the positions and the commands of its places increase.
struct HeldEvents::Entity {
    std::uint64_t hash;
    Place *places;
    std::size_t count;
};

namespace {

// The event gets its ID only now, so that IDs follow the order of writing.
bool append(PendingEvent pending)
{
    if (pending.is_failure) {
        move_failure(pending.event.id);
        return false;
    }
    pending.event.id = {};
    const log::EventId id = log::append(pending.event);
    if (pending.plan != nullptr)
        stats::count_capture(pending.table, stats::CaptureCount::events);
    else if (!pending.has_trusted_id)
        move_event_id(pending.event.event_id, id);
    return true;
}

SortedEvents sorted_events(Spool *spool)
{
    SortedEvents sorted;
    while (spool->count() > 0) {
        CHECK_FOR_INTERRUPTS();
        const std::span<char> record = spool->pop();
        sorted.add({record.data(), record.size()});
        pfree(record.data());
    }
    sorted.sort();
    return sorted;
}

} // namespace

void HeldEvents::add_place(std::uint64_t hash, const Place &place)
{
    if (hash == 0)
        return;
    if (entities_ == nullptr) {
        index_memory_ = AllocSetContextCreate(TopTransactionContext, "outbox held entities", ALLOCSET_DEFAULT_SIZES);
        indexed_since_ = GetCurrentSubTransactionId();
        HASHCTL options{.keysize = sizeof(hash), .entrysize = sizeof(Entity), .hcxt = index_memory_};
        entities_ = hash_create("outbox held entities", 16, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    }
    bool found = false;
    auto *entity = static_cast<Entity *>(hash_search(entities_, &hash, HASH_ENTER, &found));
    if (!found)
        *entity = {.hash = hash};
    else if (entity->count > 0 && entity->places[entity->count - 1].command >= place.command)
        return;
    while (entity->count > 0 && entity->places[entity->count - 1].position >= place.position)
        entity->count--;
    const Size size = sizeof(Place) * std::bit_ceil(entity->count + 1);
    entity->places = static_cast<Place *>(entity->places == nullptr ? MemoryContextAlloc(index_memory_, size)
                                                                    : repalloc(entity->places, size));
    entity->places[entity->count++] = place;
}

// The position of the entity's first event whose command is `since` or later. PG_INT64_MAX: there is none.
std::int64_t HeldEvents::first_place(std::uint64_t hash, CommandId since) const
{
    const auto *entity =
        entities_ != nullptr ? static_cast<Entity *>(hash_search(entities_, &hash, HASH_FIND, nullptr)) : nullptr;
    const auto places = entity != nullptr ? std::span(entity->places, entity->count) : std::span<Place>();
    const auto later = std::ranges::lower_bound(places, since, {}, &Place::command);
    return later != places.end() ? later->position : PG_INT64_MAX;
}

// The position of the first event that this one must precede, or else its own.
//
// A row that frees an entity has had it since its command began, so it precedes the entity's later commands. If it
// frees it by taking another entity_id, it must still follow the event that has freed that one. The index lacks such
// events, so it passes none of them.
std::int64_t HeldEvents::place_of(const PendingEvent &pending) const
{
    const RowOrder &order = pending.order;
    const std::int64_t place = std::min(pending.position, first_place(order.entity, order.superseded_by));
    if (order.frees_entity && order.former_entity == 0)
        return std::min(place, first_place(order.entity, order.command + 1));
    if (order.frees_entity && !order.may_overtake)
        return std::min(place, std::max(first_place(order.former_entity, order.command + 1), entities_freed_at_));
    return place;
}

bool HeldEvents::write(PendingEvent pending)
{
    if (!pending.order.may_overtake && empty())
        return append(pending);

    const std::int64_t place = place_of(pending);
    const bool moves = place < pending.position;
    StringInfoData record;
    initStringInfo(&record);
    if (moves)
        SortedEvents::encode(&record, pending, place);
    else
        encode_event(&record, pending);
    (moves ? moved : in_place).push(record.data, record.len);
    pfree(record.data);

    if (pending.order.may_overtake)
        for (const std::uint64_t entity : {pending.order.entity, pending.order.former_entity})
            add_place(entity, {.position = place, .command = pending.order.command});
    else if (pending.order.frees_entity)
        entities_freed_at_ = std::max(entities_freed_at_, moves ? place : place + 1);
    return false;
}

std::int64_t HeldEvents::release()
{
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox held events", ALLOCSET_DEFAULT_SIZES);
    MemoryContext row_memory = AllocSetContextCreate(memory, "outbox held event", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    SortedEvents sorted = sorted_events(&moved);

    std::int64_t written = 0;
    const auto append_one = [&](const PendingEvent &pending) {
        CHECK_FOR_INTERRUPTS();
        MemoryContextSwitchTo(row_memory);
        written += append(pending);
        MemoryContextSwitchTo(memory);
        MemoryContextReset(row_memory);
    };
    const auto append_moved_before = [&](std::int64_t position) {
        while (const auto event = sorted.pop_before(position))
            append_one(*event);
    };
    while (in_place.count() > 0) {
        char *record = in_place.pop().data();
        const PendingEvent pending = decode_event(record);
        append_moved_before(pending.position + 1);
        append_one(pending);
        pfree(record);
    }
    append_moved_before(PG_INT64_MAX);

    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    // An older index is still needed if this release is rolled back, together with the flush before it.
    if (entities_ != nullptr && indexed_since_ >= GetCurrentSubTransactionId()) {
        entities_ = nullptr;
        MemoryContextDelete(index_memory_);
    }
    return written;
}

} // namespace outbox::capture
