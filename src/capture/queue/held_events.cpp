#include "capture/queue/held_events.hpp"

#include "capture/event/emitted_ids.hpp"
#include "capture/event/failure.hpp"
#include "capture/queue/record_sort.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "port/pg_bswap.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

// A held event. Commands increase along an entity's places, so that a search can stop at the first lower one.
struct HeldEvents::Place {
    std::int64_t position;
    CommandId command;
    const Place *previous;
};

struct HeldEvents::Entity {
    std::uint64_t hash;
    Place last;
};

namespace {

// Starts the record of a moved event. Its members are big-endian, because records are sorted as bytes. Events that
// move to the same place are consecutive changes of a row, and the lower command made the earlier one.
struct SortKey {
    std::uint64_t place;
    std::uint64_t command;
    std::uint64_t position;
};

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
    else
        move_event_id(pending.event.event_id, id);
    return true;
}

RecordSort sorted_records(Spool *spool)
{
    RecordSort sorted;
    while (spool->count() > 0) {
        CHECK_FOR_INTERRUPTS();
        const std::span<char> record = spool->pop();
        sorted.add({record.data(), record.size()});
        pfree(record.data());
    }
    sorted.sort();
    return sorted;
}

std::int64_t place_of_record(std::span<char> record)
{
    return static_cast<std::int64_t>(pg_ntoh64(reinterpret_cast<const SortKey *>(record.data())->place));
}

} // namespace

void HeldEvents::add_place(std::uint64_t entity, const PendingEvent &pending)
{
    if (entity == 0)
        return;
    if (entities_ == nullptr) {
        index_memory_ = AllocSetContextCreate(TopTransactionContext, "outbox held entities", ALLOCSET_DEFAULT_SIZES);
        indexed_since_ = GetCurrentSubTransactionId();
        HASHCTL options{.keysize = sizeof(entity), .entrysize = sizeof(Entity), .hcxt = index_memory_};
        entities_ = hash_create("outbox held entities", 16, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    }
    bool found = false;
    Place &last = static_cast<Entity *>(hash_search(entities_, &entity, HASH_ENTER, &found))->last;
    if (found && last.command >= pending.order.command)
        return;
    const Place *previous = found ? new (MemoryContextAlloc(index_memory_, sizeof(Place))) Place(last) : nullptr;
    last = {.position = pending.position, .command = pending.order.command, .previous = previous};
}

// The position of the first event that this one must precede, or else its own.
std::int64_t HeldEvents::place_of(const PendingEvent &pending) const
{
    const RowOrder &order = pending.order;
    const void *found = entities_ != nullptr ? hash_search(entities_, &order.entity, HASH_FIND, nullptr) : nullptr;
    std::int64_t position = pending.position;
    for (const Place *place = found != nullptr ? &static_cast<const Entity *>(found)->last : nullptr;
         place != nullptr && place->command >= order.precedes; place = place->previous)
        position = std::min(position, place->position);
    return position;
}

bool HeldEvents::write(PendingEvent pending)
{
    if (!pending.order.may_overtake && empty())
        return append(pending);

    const std::int64_t place = place_of(pending);
    const bool moves = place < pending.position;
    StringInfoData record;
    initStringInfo(&record);
    if (moves) {
        const SortKey key{.place = pg_hton64(place),
                          .command = pg_hton64(pending.order.command),
                          .position = pg_hton64(pending.position)};
        appendBinaryStringInfo(&record, reinterpret_cast<const char *>(&key), sizeof(key));
    }
    encode_event(&record, pending);
    (moves ? moved : in_place).push(record.data, record.len);
    pfree(record.data);

    if (pending.order.may_overtake) {
        pending.position = place;
        add_place(pending.order.entity, pending);
        add_place(pending.order.former_entity, pending);
    }
    return false;
}

std::int64_t HeldEvents::release()
{
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox held events", ALLOCSET_DEFAULT_SIZES);
    MemoryContext row_memory = AllocSetContextCreate(memory, "outbox held event", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    RecordSort sorted = sorted_records(&moved);
    MemoryContextSwitchTo(row_memory);

    std::int64_t written = 0;
    std::span<char> next = sorted.next();
    const auto append_moved_up_to = [&](std::int64_t position) {
        for (; !next.empty() && place_of_record(next) <= position; next = sorted.next()) {
            CHECK_FOR_INTERRUPTS();
            written += append(decode_event(next.data() + sizeof(SortKey)));
        }
    };
    while (in_place.count() > 0) {
        CHECK_FOR_INTERRUPTS();
        MemoryContextReset(row_memory);
        const PendingEvent pending = decode_event(in_place.pop().data());
        append_moved_up_to(pending.position);
        written += append(pending);
    }
    append_moved_up_to(PG_INT64_MAX);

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
