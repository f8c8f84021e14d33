#include "scheduler/agenda.hpp"

#include <gtest/gtest.h>

#include <random>
#include <set>

namespace outbox::scheduler {
namespace {

// A table whose scans stop after three rows.
struct ModelTable {
    std::set<Place> rows;
    std::set<Place> locked;
    int scans = 0;

    Scan scan(const Range &range)
    {
        ++scans;
        Scan result;
        int read = 0;
        for (auto row = rows.upper_bound(range.after); row != rows.end() && row->time <= range.until;) {
            const Place place = *row;
            if (locked.contains(place))
                extend(result.locked, {{place.time, place.number - 1}, place.time});
            row = locked.contains(place) ? std::next(row) : rows.erase(row);
            if (++read == 3) {
                result.stopped_after = place;
                return result;
            }
        }
        const auto next = rows.upper_bound({range.until, highest});
        result.next_due = next == rows.end() ? highest : next->time;
        return result;
    }
};

TEST(AgendaTest, NothingIsScannedBeforeTheNextEventIsDue)
{
    ModelTable table{.rows = {{100, 1}}};
    Agenda agenda;
    agenda.announce(lowest);
    for (std::int64_t wall = 0; wall < 100; ++wall)
        agenda.run(wall, Clock::now(), [&](const Range &range) { return table.scan(range); });
    EXPECT_EQ(table.scans, 1);
    EXPECT_EQ(agenda.next_due(), 100);
}

TEST(AgendaTest, AnAlarmThatHasPassedMayAlsoStandForLaterEvents)
{
    ModelTable table;
    Agenda agenda;
    const auto scan = [&](const Range &range) { return table.scan(range); };
    agenda.announce(lowest);
    agenda.run(100, Clock::now(), scan);
    table.rows = {{50, 1}, {200, 2}};
    agenda.announce(50);
    agenda.run(101, Clock::now(), scan);
    EXPECT_EQ(table.rows.size(), 1U);
    EXPECT_EQ(agenda.next_due(), 200);
}

TEST(AgendaTest, LateCommitsLocksClockJumpsAndTurnsLeaveNoEventBehind)
{
    for (unsigned seed = 0; seed < 300; ++seed) {
        std::mt19937 random(seed);
        const auto below = [&](unsigned limit) { return static_cast<std::int64_t>(random() % limit); };
        ModelTable table;
        Agenda agenda;
        std::int64_t wall = 1000;
        Clock::time_point now = Clock::now();
        const auto run = [&] {
            agenda.run(wall, now += std::chrono::seconds(11), [&](const Range &range) {
                EXPECT_LE(range.until, wall);
                return table.scan(range);
            });
        };
        for (std::int64_t number = 1; number <= 200; ++number) {
            const Place place{wall + below(20) - 10, number};
            table.rows.insert(place);
            if (below(5) == 0) // an alarm has only the earliest time of several events
                table.rows.insert({place.time + below(200), -number});
            agenda.announce(below(20) == 0 ? lowest : place.time);
            if (below(10) == 0)
                table.locked.insert(place);
            if (below(30) == 0)
                table.locked.clear();
            if (below(30) == 0)
                agenda.announce(std::exchange(agenda, {}).earliest());
            wall += below(40) == 0 ? below(100) - 50 : below(3);
            if (below(3) == 0)
                run();
        }
        table.locked.clear();
        wall += 1000;
        for (int round = 0; round < 500; ++round)
            run();
        ASSERT_TRUE(table.rows.empty()) << "seed " << seed;
        EXPECT_EQ(agenda.earliest(), highest);
    }
}

} // namespace
} // namespace outbox::scheduler
