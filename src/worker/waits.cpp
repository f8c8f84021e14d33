#include "worker/waits.hpp"

#include "pg/compat.hpp"
#include "pg/guard.hpp"

namespace outbox::relay {

namespace {

// In the order of Wait (docs/how-to/monitoring.md lists them).
constexpr std::array names = {"OutboxConnect",  "OutboxRetry",        "OutboxEvents",
                              "OutboxConfirms", "OutboxBackpressure", "OutboxKeeper",
                              "OutboxLauncher", "OutboxArchive",      "OutboxDrain"};
static_assert(names.size() == static_cast<std::size_t>(Wait::drain) + 1);

} // namespace

std::uint32_t wait_event(Wait wait)
{
    // The server looks a name up under a lock.
    static std::array<std::uint32_t, names.size()> known{};
    const auto place = static_cast<std::size_t>(wait);
    if (known[place] == 0)
        known[place] = pg::call([&] { return pg::compat::wait_event(names[place]); });
    return known[place];
}

ShownWait::ShownWait(Wait wait)
{
    pgstat_report_wait_start(wait_event(wait));
}

ShownWait::~ShownWait()
{
    pgstat_report_wait_end();
}

} // namespace outbox::relay
