#include "relay/store/tally_table.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::relay {

void record_tally(int relay_id, int lane, const Tally &tally)
{
    static pg::Query<> insert("INSERT INTO outbox.tally (slice, relay_id, lane, minute, event_type, events)"
                              " SELECT (SELECT slice FROM outbox.slice WHERE writing), relay_id, lane,"
                              "        timestamptz 'epoch' + minute * interval '1 minute', event_type, events"
                              "   FROM unnest($1, $2, $3, $4, $5) AS t (relay_id, lane, minute, event_type, events)");
    // A quiet lane records each event alone, and unnest() would then cost more than the insert itself.
    static pg::Query<> insert_one("INSERT INTO outbox.tally (slice, relay_id, lane, minute, event_type, events)"
                                  " VALUES ((SELECT slice FROM outbox.slice WHERE writing), $1, $2,"
                                  "         timestamptz 'epoch' + $3 * interval '1 minute', $4, $5)");
    pg::Batch rows;
    for (const auto &[kind, events] : tally.events_) {
        const auto &[minute, event_type] = kind;
        if (tally.events_.size() == 1)
            insert_one({relay_id, lane, minute, in_database(event_type), events});
        else
            rows.add(relay_id, lane, minute, in_database(event_type), events);
    }
    rows.run(insert);
    record_discarded(relay_id, tally.discarded_);
}

void record_discarded(int relay_id, const std::vector<std::int64_t> &ids)
{
    if (!ids.empty())
        pg::select<>("SELECT outbox.record_undelivered($1, 'discarded', $2)", {relay_id, ids});
}

} // namespace outbox::relay
