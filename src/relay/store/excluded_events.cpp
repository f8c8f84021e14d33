#include "relay/store/excluded_events.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"

namespace outbox::relay {

// Other options are not parsed, so that outbox.alter_relay() can repair an invalid one. An invalid list excludes
// nothing.
Filter load_filter(int relay_id)
try {
    RelayOptions options;
    for (const Option &option : load_options(relay_id))
        if (is_one_of(option.key, {"event_types", "entities", "initiator_types"}))
            set_relay_option(options, option);
    return options.filter;
} catch (const OptionError &) {
    return {};
}

std::vector<log::EventId> find_excluded(int relay_id, const Filter &filter, log::EventId first, log::EventId last)
{
    constexpr int rows_per_query = 5'000;
    std::vector<log::EventId> ids;
    for (bool has_more = !filter.empty(); has_more;) {
        const auto rows = pg::select<std::int64_t, std::string, std::optional<std::string>, std::string>(
            R"sql(
            SELECT id, event_type, entity_type, initiator_type FROM outbox.parked
             WHERE relay_id = $1 AND id BETWEEN $2 AND $3 AND state = 'parked' ORDER BY id LIMIT $4)sql",
            {relay_id, first.value, last.value, rows_per_query});
        for (const auto &[id, type, entity, initiator] : rows) {
            if (!filter.passes(in_utf8(type), entity ? std::optional(in_utf8(*entity)) : std::nullopt,
                               in_utf8(initiator)))
                ids.push_back({id});
            first = {id + 1};
        }
        has_more = rows.size() == rows_per_query;
    }
    return ids;
}

void remove_parked(int relay_id, const std::vector<log::EventId> &ids)
{
    ParkedChanges changes;
    for (const log::EventId id : ids)
        changes.remove(id);
    write_parked(relay_id, changes);
}

} // namespace outbox::relay
