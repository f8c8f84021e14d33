#include "log/read/settled_times.hpp"

#include <gtest/gtest.h>

#include <string>

namespace {

using namespace outbox::log;

// A lane that records every transaction by itself: record n settles all below transaction n. Transaction 50 is open
// until record 300. Every seventh record was not written.
struct Records {
    std::int64_t oldest = 1;
    std::int64_t newest = 1'000;
    int loads = 0;

    std::vector<Progress> load(std::int64_t seq, std::int64_t count)
    {
        ++loads;
        std::vector<Progress> records;
        for (seq = std::max(seq, oldest); seq <= newest && std::ssize(records) < count; ++seq) {
            if (seq % 7 == 0)
                continue;
            Progress record;
            record.seq = seq;
            record.recorded_at = seq;
            record.position.done = {.xmin = 1, .xmax = static_cast<std::uint64_t>(seq), .xip = {}};
            if (seq < 300 && seq > 50)
                record.position.done.xip = {50};
            records.push_back(std::move(record));
        }
        return records;
    }

    SettledTimes times()
    {
        return {newest, [this](std::int64_t seq, std::int64_t count) { return load(seq, count); }};
    }
};

std::int64_t first_record_of(std::uint64_t xid)
{
    const std::int64_t seq = xid == 50 ? 300 : static_cast<std::int64_t>(xid) + 1;
    return seq % 7 == 0 ? seq + 1 : seq;
}

TEST(SettledTimesTest, TheFirstRecordThatSettlesAnEventSaysWhen)
{
    Records records;
    SettledTimes times = records.times();
    for (std::uint64_t xid = 1; xid < 1'000; ++xid)
        EXPECT_EQ(times.of({1}, xid), first_record_of(xid)) << xid;
    EXPECT_LT(records.loads, 1'000) << "neighbours are found together";
    for (const std::uint64_t xid : {900, 50, 3, 700, 51})
        EXPECT_EQ(times.of({1}, xid), first_record_of(xid)) << xid;
}

TEST(SettledTimesTest, OfWhatARecordSettledThatIsGoneNothingIsKnown)
{
    Records records{.oldest = 400};
    SettledTimes times = records.times();
    EXPECT_EQ(times.of({1}, 10), std::nullopt);
    EXPECT_EQ(times.of({1}, 399), std::nullopt);
    EXPECT_EQ(times.of({1}, 400), 401);
    records.newest = 0;
    EXPECT_EQ(records.times().of({1}, 10), std::nullopt);
}

} // namespace
