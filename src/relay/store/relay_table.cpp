#include "relay/store/relay_table.hpp"

#include "log/as_owner.hpp"
#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/installation.hpp"

namespace outbox::relay {

namespace {

using Text = std::string;
using SupervisedQuery = pg::Query<int, Text, int, bool, bool, pg::Value, Text, Text, Text, int, int, pg::Value,
                                  pg::Value, std::optional<std::int64_t>, bool, bool>;

// Inboxes and pulls have one lane. The kinds are numbered as in LaneKind.
constexpr const char *select_supervised = R"sql(
    SELECT id::integer, s.name::name, array_position('{relay, inbox, pull}', kind) - 1,
           coalesce(r.log_id, i.log_id, p.log_id) = (SELECT log_id FROM outbox.installation), restored,
           s.paused_at, coalesce(r.paused_by, i.paused_by, p.paused_by, ''), coalesce(s.pause_reason, ''),
           coalesce(r.resumed_by, i.resumed_by, ''),
           coalesce(r.lanes, 1), coalesce((r.options ->> 'lanes')::integer, 1), r.lanes_change, r.start, r.start_id,
           r.unused IS TRUE AND outbox.is_dormant(relay_id), outbox.relay_kind(r.options) IS NOT DISTINCT FROM 'consumer'
      FROM outbox.destination_state AS s
      LEFT JOIN outbox.relay AS r ON kind = 'relay' AND relay_id = id
      LEFT JOIN outbox.inbox AS i ON kind = 'inbox' AND inbox_id = id
      LEFT JOIN outbox.pull AS p ON kind = 'pull' AND pull_id = id)sql";

std::vector<Relay> read_supervised(SupervisedQuery &select, const pg::Arguments &arguments = {})
{
    // Sessions get here with only the grants of the function that they have called.
    decltype(select()) rows;
    log::as_owner([&] { rows = select(arguments); });
    std::vector<Relay> relays;
    for (const auto &[id, name, kind, at_home, is_restored, paused_at, paused_by, reason, resumed_by, lanes,
                      wanted_lanes, lanes_change, start, start_id, is_dormant, has_consumer] : rows) {
        Relay &relay = relays.emplace_back(Relay{.relay_id = id,
                                                 .name = name,
                                                 .at_home = at_home,
                                                 .lanes = lanes,
                                                 .wanted_lanes = wanted_lanes,
                                                 .resumed_by = resumed_by,
                                                 .kind = static_cast<LaneKind>(kind),
                                                 .is_dormant = is_dormant,
                                                 .has_consumer = has_consumer});
        if (lanes_change)
            relay.lanes_change = log::Snapshot::parse(*lanes_change);
        if (paused_at)
            relay.pause = Pause{.by = paused_by, .since = *paused_at, .reason = reason};
        else if (is_restored && at_home)
            relay.pause = Pause{.by = "the extension",
                                .since = "the server was restored or copied",
                                .reason = "call outbox.resume_restored() if it replaces the original"};
        if (start && start_id)
            relay.start.open = log::OpenWindow{log::Snapshot::parse(*start), {*start_id}};
        else if (start)
            relay.start.done = log::Snapshot::parse(*start);
    }
    return relays;
}

} // namespace

void ensure_default_relay()
{
    pg::change(R"sql(
        INSERT INTO outbox.relay (relay_id, name, log_id, unused)
        SELECT 1, $1, $2::uuid, $3 WHERE NOT EXISTS (SELECT FROM outbox.dropped_default) ON CONFLICT DO NOTHING)sql",
               {default_relay, own_the_log(), !pg::settings::amqp_url_was_given()});
}

void mark_default_relay_used()
{
    if (!pg::query("SELECT FROM outbox.relay WHERE unused").empty())
        pg::query("UPDATE outbox.relay SET unused = false WHERE unused");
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
    log::as_owner([&] {
        others = pg::query("SELECT 'webhook' FROM outbox.webhook WHERE name = $1"
                           " UNION ALL SELECT 'inbox' FROM outbox.inbox WHERE name = $1"
                           " UNION ALL SELECT 'pull' FROM outbox.pull WHERE target::text = $1",
                           {name});
    });
    if (others.empty())
        return "outbox.destinations lists the relays.";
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
    static SupervisedQuery select(select_supervised + Text(" WHERE kind = 'relay' ORDER BY id"));
    return read_supervised(select);
}

std::vector<Relay> load_supervised()
{
    static SupervisedQuery select(select_supervised + Text(" WHERE kind <> 'webhook' ORDER BY 3, id"));
    return read_supervised(select);
}

bool has_running_jobs()
{
    return !pg::query("SELECT FROM outbox.job WHERE state = 'running' LIMIT 1").empty();
}

std::optional<Relay> load_relay(int relay_id, LaneKind kind)
{
    static SupervisedQuery select(select_supervised + Text(" WHERE id = $1 AND kind = $2"));
    std::vector<Relay> found = read_supervised(select, {relay_id, noun_of(kind)});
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
    for (const auto &[name] : pg::select<std::string>("SELECT outbox.declared_queues($1, 'dead letters')", {relay_id}))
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
