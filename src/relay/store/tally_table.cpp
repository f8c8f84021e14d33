#include "relay/store/tally_table.hpp"

#include "pg/typed_query.hpp"
#include "base/json_text.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::relay {

void record_tally(int relay_id, int lane, const Tally &tally)
{
    if (tally.total() == 0)
        return;
    std::string json;
    for (const auto &[kind, events] : tally.events_) {
        json.append(json.empty() ? "[" : ",").append("{\"minute\":").append(std::to_string(std::get<0>(kind)));
        json.append(",\"events\":").append(std::to_string(events)).append(",\"event_type\":");
        append_json_string(json, in_database(std::get<1>(kind)));
        json += '}';
    }
    static pg::Query<> insert(
        "INSERT INTO outbox.tally (slice, relay_id, lane, minute, event_type, events)"
        " SELECT (SELECT slice FROM outbox.slice WHERE writing), $1::integer, $2::smallint,"
        "        timestamptz 'epoch' + minute * interval '1 minute', event_type, events"
        "   FROM jsonb_to_recordset($3::jsonb) AS t (minute bigint, event_type text, events bigint)");
    insert({std::to_string(relay_id), std::to_string(lane), json + "]"});
}

} // namespace outbox::relay
