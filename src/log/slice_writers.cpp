#include "log/slice_writers.hpp"

extern "C" {
#include "access/transam.h"
}

namespace outbox::log {

namespace {

constexpr Oid buckets = 1021;

struct Writers {
    std::atomic<std::uint64_t> newest[buckets][slice_count];
};
Writers *writers;

std::atomic<std::uint64_t> &newest_writer(int slice)
{
    return writers->newest[MyDatabaseId % buckets][slice];
}

} // namespace

pg::SharedArea slice_writers_area()
{
    return {"outbox_relay slice writers", sizeof(Writers), [](void *memory, bool is_new, LWLockPadded *) {
                writers = is_new ? new (memory) Writers() : static_cast<Writers *>(memory);
            }};
}

void note_slice_writer(int slice, std::uint64_t xid)
{
    if (slice < 0 || slice >= slice_count)
        elog(ERROR, "invalid slice number %d", slice);
    std::uint64_t known = newest_writer(slice).load();
    while (known < xid && !newest_writer(slice).compare_exchange_weak(known, xid)) {
    }
}

std::optional<int> only_slice_since(std::uint64_t xid)
{
    // Older transactions may have written before a restart, on a former primary or in a template database.
    static std::uint64_t known_from = 0;
    if (known_from == 0)
        known_from = U64FromFullTransactionId(ReadNextFullTransactionId());
    if (writers == nullptr || xid < known_from)
        return std::nullopt;
    std::array<std::uint64_t, slice_count> newest{};
    for (int slice = 0; slice < slice_count; slice++)
        newest[slice] = newest_writer(slice);
    if (std::ranges::count_if(newest, [&](std::uint64_t writer) { return writer >= xid; }) > 1)
        return std::nullopt;
    return static_cast<int>(std::ranges::max_element(newest) - newest.begin());
}

} // namespace outbox::log
