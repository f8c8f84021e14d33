#include "capture/queue/sorted_events.hpp"

extern "C" {
#include "port/pg_bswap.h"
}

namespace outbox::capture {

namespace {

// Starts a record. Its members are big-endian, because records are sorted as bytes. Events with the same place are
// consecutive changes of a row, and the lower command made the earlier one.
struct SortKey {
    std::uint64_t place;
    std::uint64_t command;
    std::uint64_t position;
};

std::int64_t place_of_record(std::span<char> record)
{
    return static_cast<std::int64_t>(pg_ntoh64(reinterpret_cast<const SortKey *>(record.data())->place));
}

} // namespace

void SortedEvents::encode(StringInfo record, const PendingEvent &pending, std::int64_t place)
{
    const SortKey key{.place = pg_hton64(place),
                      .command = pg_hton64(pending.order.command),
                      .position = pg_hton64(pending.position)};
    appendBinaryStringInfo(record, reinterpret_cast<const char *>(&key), sizeof(key));
    encode_event(record, pending);
}

std::optional<PendingEvent> SortedEvents::pop_before(std::int64_t position)
{
    if (next_.empty())
        next_ = records_.next();
    if (next_.empty() || place_of_record(next_) >= position)
        return std::nullopt;
    return decode_event(std::exchange(next_, {}).data() + sizeof(SortKey));
}

} // namespace outbox::capture
