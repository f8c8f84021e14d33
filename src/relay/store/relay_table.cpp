#include "relay/store/relay_table.hpp"

#include "log/as_owner.hpp"
#include "pg/catalog_version.hpp"
#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/restore_pause.hpp"

namespace outbox::relay {

namespace {

Relay relay_of(const pg::Row &row)
{
    Relay relay{.relay_id = std::stoi(*row[0]),
                .name = *row[1],
                .at_home = row[2] == "t",
                .lanes = std::stoi(*row[3]),
                .wanted_lanes = std::stoi(*row[4]),
                .lanes_change = std::nullopt,
                .pause = std::nullopt,
                .resumed_by = row[9].value_or(""),
                .start = {},
                .is_dormant = row[12] == "t",
                .has_consumer = row[13] == "t"};
    if (row[5])
        relay.lanes_change = log::Snapshot::parse(*row[5]);
    if (row[6])
        relay.pause = Pause{.by = row[7].value_or(""), .since = *row[6], .reason = row[8].value_or("")};
    if (row[10] && row[11])
        relay.start.open = log::OpenWindow{log::Snapshot::parse(*row[10]), {std::stoll(*row[11])}};
    else if (row[10])
        relay.start.done = log::Snapshot::parse(*row[10]);
    return relay;
}

std::vector<Relay> with_restore_pauses(std::vector<Relay> relays)
{
    const std::set<int> paused = paused_by_restore();
    for (Relay &relay : relays)
        if (!relay.pause && paused.contains(relay.relay_id))
            relay.pause = Pause{.by = "a restore from a physical backup",
                                .since = "its first start",
                                .reason = "resume it only if this server replaces the original"};
    return relays;
}

std::vector<Relay> load_relays_where(const std::string &condition, const std::vector<pg::Value> &arguments)
{
    std::vector<Relay> relays;
    for (const pg::Row &row : pg::query(
             "SELECT relay_id, name, log_id = (SELECT log_id FROM outbox.installation),"
             "       lanes, coalesce(options ->> 'lanes', '1'), lanes_change, CASE WHEN paused THEN paused_at END,"
             "       paused_by, pause_reason, resumed_by, start, start_id, " +
                 dormant_condition() + ", " + is_kind(RelayKind::consumer) + "  FROM outbox.relay WHERE " + condition +
                 " ORDER BY relay_id",
             arguments))
        relays.push_back(relay_of(row));
    return with_restore_pauses(std::move(relays));
}

} // namespace

void ensure_default_relay()
{
    const bool unused = !pg::settings::amqp_url_was_given() && pg::has_catalog(pg::Catalog::v1_2);
    pg::query(std::string("INSERT INTO outbox.relay (relay_id, name, log_id") +
                  (unused ? ", unused) SELECT 1, $1, $2::uuid, true" : ") SELECT 1, $1, $2::uuid") +
                  " WHERE NOT EXISTS (SELECT FROM outbox.dropped_default) ON CONFLICT DO NOTHING",
              {default_relay, own_the_log()});
}

void mark_default_relay_used()
{
    if (pg::has_catalog(pg::Catalog::v1_2) && !pg::query("SELECT FROM outbox.relay WHERE unused").empty())
        pg::query("UPDATE outbox.relay SET unused = false WHERE unused");
}

// The same as outbox.is_dormant(), which a caller may have no right to execute.
std::string dormant_condition()
{
    if (!pg::has_catalog(pg::Catalog::v1_2))
        return "false";
    return "(unused AND options = '{}' AND NOT paused"
           " AND EXISTS (SELECT FROM outbox.relay AS other WHERE other.options ?| '{handler, webhooks, server, "
           "consumer}'))";
}

bool awaits_default_relay()
{
    return !pg::query("SELECT WHERE NOT EXISTS (SELECT FROM outbox.dropped_default)"
                      "         AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = $1)",
                      {default_relay})
                .empty();
}

std::string hint_for_missing_relay(const std::string &name)
{
    std::vector<pg::Row> others;
    if (pg::has_catalog(pg::Catalog::v1_3))
        log::as_owner([&] {
            others = pg::query("SELECT 'webhook' FROM outbox.webhook WHERE name = $1"
                               " UNION ALL SELECT 'inbox' FROM outbox.inbox WHERE name = $1"
                               " UNION ALL SELECT 'pull' FROM outbox.pull WHERE target::text = $1",
                               {name});
        });
    if (others.empty())
        return pg::has_catalog(pg::Catalog::v1_2) ? "outbox.destinations lists the relays."
                                                  : "outbox.relay lists the relays.";
    return "Its kind is '" + *others.front().front() +
           "'. Pass that and the name to outbox.pause_destination(), resume_destination(), retry_now(), skip_event() "
           "or resend(), or to the procedure drain_destination().";
}

int find_relay_by(const std::string &query, const std::string &name)
{
    const auto rows = pg::query(query, {name});
    if (rows.empty())
        throw pg::Error("relay \"" + name + "\" does not exist", ERRCODE_UNDEFINED_OBJECT,
                        hint_for_missing_relay(name));
    return std::stoi(*rows.front().front());
}

int find_relay(const std::string &name)
{
    return find_relay_by("SELECT relay_id FROM outbox.relay WHERE name = $1"
                         " UNION SELECT 1 WHERE $1 = 'default' AND NOT EXISTS (SELECT FROM outbox.dropped_default)"
                         " ORDER BY relay_id DESC",
                         name);
}

std::string is_kind(RelayKind kind)
{
    constexpr std::array conditions{"NOT options ?| '{handler, webhooks, consumer}'", "options ? 'handler'",
                                    "options ? 'webhooks'", "options ? 'consumer'"};
    return conditions.at(static_cast<std::size_t>(kind));
}

std::vector<Relay> load_relays()
{
    return load_relays_where("true", {});
}

std::vector<Relay> load_inboxes()
{
    std::vector<Relay> inboxes;
    if (!pg::has_catalog(pg::Catalog::v1_1))
        return inboxes;
    for (const pg::Row &row :
         pg::query("SELECT inbox_id, name, log_id = (SELECT log_id FROM outbox.installation), 1, 1, NULL,"
                   "       paused_at, paused_by, pause_reason, resumed_by, NULL, NULL, false, false FROM outbox.inbox"))
        inboxes.emplace_back(relay_of(row)).kind = LaneKind::inbox;
    return with_restore_pauses(std::move(inboxes));
}

std::vector<Relay> load_supervised()
{
    std::vector<Relay> relays = load_relays();
    std::ranges::move(load_inboxes(), std::back_inserter(relays));
    if (!pg::has_catalog(pg::Catalog::v1_2))
        return relays;
    // to_jsonb() reads the columns of version 1.3 where they exist.
    for (const pg::Row &row : pg::query(R"sql(
            SELECT pull_id, target::text::name, log_id = (SELECT log_id FROM outbox.installation), 1, 1, NULL,
                   pull ->> 'paused_at', pull ->> 'paused_by', pull ->> 'pause_reason', NULL, NULL, NULL, false, false
              FROM outbox.pull AS p, to_jsonb(p) AS pull)sql"))
        relays.emplace_back(relay_of(row)).kind = LaneKind::pull;
    return with_restore_pauses(std::move(relays));
}

bool has_running_jobs()
{
    return pg::has_catalog(pg::Catalog::v1_1) &&
           !pg::query("SELECT FROM outbox.job WHERE state = 'running' LIMIT 1").empty();
}

std::optional<Relay> load_relay(int relay_id)
{
    std::vector<Relay> found = load_relays_where("relay_id = $1::int", {std::to_string(relay_id)});
    return found.empty() ? std::nullopt : std::optional(std::move(found.front()));
}

std::vector<Option> options_of(const std::string &source, const std::string &argument)
{
    const auto rows = pg::query(source, {argument});
    return pg::options_of_json(rows.empty() ? "{}" : rows.front().front().value());
}

std::vector<Option> load_options(int relay_id)
{
    return options_of("SELECT options FROM outbox.relay WHERE relay_id = $1::int", std::to_string(relay_id));
}

std::vector<std::string> load_queues_with_dead_letters(int relay_id)
{
    std::vector<std::string> queues;
    if (pg::has_catalog(pg::Catalog::v1_6))
        for (const auto &[name] :
             pg::select<std::string>("SELECT outbox.declared_queues($1, 'dead letters')", {relay_id}))
            queues.push_back(pg::utf8(name));
    return queues;
}

std::string relay_version(int relay_id)
{
    static pg::Query<std::string> select("SELECT xmin FROM outbox.relay WHERE relay_id = $1");
    const auto rows = select({relay_id});
    return rows.empty() ? gone_relay_version : std::get<0>(rows.front());
}

} // namespace outbox::relay
