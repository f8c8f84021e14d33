#include "log/write/clock.hpp"

#include "log/unix_time.hpp"
#include "pg/settings.hpp"

extern "C" {
#include "datatype/timestamp.h"
#include "miscadmin.h"
#include "utils/timestamp.h"
}

namespace outbox::log {

namespace {

constexpr std::size_t places = 509; // a prime: logs that are made alike share none

struct Clock {
    std::atomic<std::int64_t> last;
    std::atomic<std::uint64_t> raised_above[places]; // logs, each at the place that its number gives; 0: none
};
static_assert(std::atomic<std::int64_t>::is_always_lock_free, "shared between processes");

Clock *shared;

std::uint64_t number_of(Oid event)
{
    return std::uint64_t{MyDatabaseId} << 32 | event;
}

std::int64_t wall_clock()
{
    return to_unix_microseconds(GetCurrentTimestamp()) + std::int64_t{pg::settings::clock_offset} * USECS_PER_SEC;
}

} // namespace

pg::SharedArea clock_area()
{
    return {"outbox_relay clock", sizeof(Clock), [](void *memory, bool is_new, LWLockPadded *) {
                shared = is_new ? new (memory) Clock{} : static_cast<Clock *>(memory);
            }};
}

EventId tick()
{
    const std::int64_t now = wall_clock();
    std::int64_t seen = shared->last.load(std::memory_order_relaxed);
    std::int64_t next = 0;
    do
        next = std::max(seen + 1, now);
    while (!shared->last.compare_exchange_weak(seen, next));
    return {next};
}

void raise_clock(EventId id)
{
    std::int64_t seen = shared->last.load(std::memory_order_relaxed);
    while (seen < id.value && !shared->last.compare_exchange_weak(seen, id.value)) {
    }
}

bool clock_is_above(Oid event)
{
    const std::uint64_t number = number_of(event);
    return shared->raised_above[number % places].load() == number;
}

void note_clock_is_above(Oid event)
{
    const std::uint64_t number = number_of(event);
    shared->raised_above[number % places].store(number);
}

} // namespace outbox::log
