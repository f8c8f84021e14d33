#include "relay/api/relay_change.hpp"

#include "relay/handler/lookup.hpp"
#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "pg/modules.hpp"
#include "pg/nested_settings.hpp"
#include "pg/settings.hpp"
#include "pg/transaction_lock.hpp"
#include "pg/typed_query.hpp"
#include "relay/api/duplicate_name.hpp"
#include "relay/api/option_advice.hpp"
#include "worker/commit_actions.hpp"
#include "relay/broker/foreign_server.hpp"
#include "relay/store/excluded_events.hpp"
#include "relay/store/installation.hpp"
#include "relay/lane/lane_keeping.hpp"
#include "pg/option_sql.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_start.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/restore_pause.hpp"
#include "relay/store/worker_demand.hpp"
#include "stats/lane_report.hpp"

namespace outbox::relay {

namespace {

constexpr std::size_t max_name = 63; // bytes: it becomes part of the names of workers and connections

[[noreturn]] void refuse_webhook_relay()
{
    throw pg::Error("the relay for webhooks is managed automatically", ERRCODE_INVALID_PARAMETER_VALUE,
                    "Use outbox.create_webhook(), outbox.alter_webhook() and outbox.drop_webhook().");
}

void require_own_relay(int relay_id)
{
    if (!pg::query("SELECT FROM outbox.relay WHERE relay_id = $1::int AND " + is_kind(RelayKind::webhooks),
                   {std::to_string(relay_id)})
             .empty() &&
        !pg::query("SELECT FROM outbox.webhook LIMIT 1").empty())
        refuse_webhook_relay();
}

void check_protocol(const Protocol &protocol, const RelayOptions &options, const std::vector<Option> &given,
                    bool keeps_default_key)
{
    if (protocol.is_amqp())
        return;
    pg::require_module(std::string(protocol.name));
    check_messages(protocol, options);
    for (const Option &option : given)
        check_relay_option(protocol, option.key);
    if (!keeps_default_key && std::ranges::count(given, "routing_key", &Option::key) == 0)
        throw OptionError("protocol " + std::string(protocol.name) + " needs the option \"routing_key\"",
                          R"(Name the topic or stream, such as "app.{entity_type}", which keeps the events of a row )"
                          R"(in order. With "{event_type}", each type has its own, and that order is lost.)");
}

// The default routing key splits a row's events over several topics or streams. A relay that already publishes there
// need not name it, because its consumers read those, and its configuration file may omit it.
bool has_default_key_at(const std::string &server, const std::string &old_options)
{
    return pg::select_value<bool>(R"sql(
        SELECT ($1::jsonb ->> 'server' = $2 AND coalesce($1::jsonb ->> 'routing_key', $3) = $3) IS TRUE)sql",
                                  {old_options, in_database(server), RelayOptions().routing_key.text()});
}

void check_consumer(const std::string &utf8_role)
{
    const std::string role = in_database(utf8_role);
    const auto found = pg::select<bool, std::string>(
        "SELECT has_schema_privilege(oid, 'outbox', 'USAGE'), quote_ident(rolname) FROM pg_roles WHERE rolname = $1",
        {role});
    if (found.empty())
        throw pg::Error("role \"" + role + "\" does not exist", ERRCODE_UNDEFINED_OBJECT,
                        "The option \"consumer\" names the role whose members may receive the events.");
    if (const auto &[may_use_schema, quoted] = found.front(); !may_use_schema)
        pg::warn("role \"" + role + "\" cannot call outbox.receive() yet",
                 "Run GRANT USAGE ON SCHEMA outbox TO " + quoted + ".");
}

// While a request for the lock on parked events waits, no client of the relay gets a batch. So a slow client is first
// awaited at the lock of its own lane, and the other lanes go on meanwhile.
void await_open_batches(int relay_id)
{
    std::vector<int> lanes;
    if (pg::preloaded()) {
        const RegistryLock lock;
        for_each_slot(WorkerKind::lane, MyDatabaseId, [&](const WorkerSlot &entry, int) {
            if (entry.key.id == relay_id && entry.client_pid != 0)
                lanes.push_back(entry.key.shard);
        });
    }
    for (const int lane : lanes)
        pg::call([&] {
            pg::lock_until_end(pg::lock_of_lane(relay_id, lane), ShareLock);
            pg::unlock_early(pg::lock_of_lane(relay_id, lane), ShareLock);
        });
}

void filter_parked(const std::string &name, int relay_id, const RelayOptions &options)
{
    if (options.filter.empty() || options.filter == load_filter(relay_id))
        return;
    // The lock would stop a handler or consumer until the commit, whereas a broker's lane only puts off its retries.
    if (options.kind != RelayKind::broker && find_excluded(relay_id, options.filter).empty())
        return;
    lock_relay_and_parked(name);
    const std::vector<log::EventId> ids = find_excluded(relay_id, options.filter);
    if (ids.empty())
        return;
    remove_parked(relay_id, ids);
    for (const int level : {NOTICE, LOG_SERVER_ONLY})
        pg::call([&] {
            ereport(level, errmsg("the new filter of relay \"%s\" discards %zu of its parked events", name.c_str(),
                                  ids.size()));
        });
}

// json: an object without nulls. Before it is stored: what is, everybody reads.
RelayOptions require_valid_options(const std::string &json, const std::string &old_options)
{
    RelayOptions options = with_sql_errors([&] { return parse_options(pg::options_of_json(json)); });
    if (options.kind == RelayKind::webhooks)
        refuse_webhook_relay();
    if (options.kind == RelayKind::consumer)
        check_consumer(options.consumer);
    if (!options.server.empty())
        with_sql_errors([&] {
            check_protocol(require_server(options.server), options, pg::options_of_json(json),
                           has_default_key_at(options.server, old_options));
        });
    warn_of_split_keys(options);
    return options;
}

// SQL reads "lanes" and "max_retained", so they are stored as plain numbers.
std::string stored_form(const std::string &json, const RelayOptions &options)
{
    const std::string plain = pg::select_value(
        "SELECT jsonb_set(jsonb_set($1::jsonb, '{lanes}', $2::jsonb, false), '{max_retained}', $3::jsonb, false)",
        {json, std::to_string(options.lanes), std::to_string(options.max_retained.value_or(0))});
    if (!options.transform.function.empty())
        return register_transform(plain, options.transform, transform_use(options));
    return options.kind == RelayKind::handler ? register_handler(plain, options.handler) : plain;
}

void require_new_name(const std::string &name)
{
    require_valid_name("relay", name);
    if (!pg::query("SELECT 1 FROM outbox.relay WHERE name = $1", {name}).empty())
        refuse_duplicate("relay", name);
}

} // namespace

Datum change_options(FunctionCallInfo fcinfo, std::string (*change)(const std::string &, const std::string &))
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name", "options"});
    return pg::entry(
        [&] { return pg::jsonb_result(change(pg::text_argument(fcinfo, 0), pg::jsonb_argument(fcinfo, 1))); });
}

void require_valid_name(const std::string &noun, const std::string &name)
{
    if (name.empty() || name.size() > max_name)
        throw pg::Error("invalid " + noun + " name \"" + name + "\"", ERRCODE_INVALID_NAME,
                        "Use a name of 1 to " + std::to_string(max_name) + " bytes.");
}

// Unlike setval(), nextval() cannot move the sequence back in a race.
void skip_restored_ids()
{
    log::as_owner([] {
        pg::query(R"sql(
            SELECT nextval('outbox.relay_id')
              FROM outbox.relay_id,
                   generate_series(last_value + is_called::int,
                                   greatest((SELECT max(relay_id) FROM outbox.relay), (SELECT max(inbox_id) FROM outbox.inbox),
                                            (SELECT max(pull_id) FROM outbox.pull), (SELECT max(job_id) FROM outbox.job),
                                            (SELECT max(pull_id) FROM outbox.pull_dead), (SELECT max(relay_id) FROM outbox.tally))))sql");
    });
}

// With a broker, `default` needs a queue. It has probably none if it has declared none, and has delivered nothing.
static void warn_of_default_without_queue()
{
    bool lacks_queue = false;
    if (stats::shown_by(default_relay_id, 0).confirmed == 0)
        log::as_owner([&] {
            lacks_queue =
                !pg::query("SELECT FROM outbox.relay WHERE relay_id = $1::int AND options = '{}' AND NOT paused"
                           " AND relay_id NOT IN (SELECT relay_id FROM outbox.declared_queue)",
                           {std::to_string(default_relay_id)})
                     .empty();
        });
    if (!lacks_queue)
        return;
    pg::call([] {
        ereport(NOTICE, errmsg("relay \"default\" also publishes every event, and parks those that no queue takes"),
                errhint("If nothing is to read its exchange \"outbox\", discard its events and drop it with SELECT "
                        "outbox.force_drop_relay('default')."));
    });
}

void warn_of_unused_default()
{
    if (*pg::settings::amqp_url() != '\0')
        return warn_of_default_without_queue();
    bool keeps_events = false;
    log::as_owner([&] {
        keeps_events = !pg::query("SELECT FROM outbox.relay WHERE name = $1 AND options = '{}'"
                                  " AND NOT outbox.is_dormant(relay_id)",
                                  {default_relay})
                            .empty();
    });
    if (!keeps_events)
        return;
    pg::call([] {
        ereport(NOTICE, errmsg("relay \"default\" has no broker, so it keeps every event in the log"),
                errhint("If you need no broker, discard its pending events with SELECT outbox.drop_relay('default')."));
    });
}

void require_object(const std::string &options)
{
    (void)pg::options_of_json(options);
}

std::string merge_options(const std::string &options, const std::string &changes)
{
    return pg::select_value(R"sql(
        SELECT jsonb_strip_nulls(CASE WHEN old ? 'handler' AND new -> 'handler' = 'null' THEN old - 'role'
                                      WHEN old ? 'transform' AND new -> 'transform' = 'null' THEN old - 'role' - 'transform_timeout'
                                      ELSE old END || new - 'send_untransformed')
          FROM (SELECT $1::jsonb, $2::jsonb) AS given (old, new))sql",
                            {options, changes});
}

std::int64_t pending_events(int relay_id)
{
    std::int64_t pending = 0;
    log::as_owner([&] {
        // The settings of outbox.stats(), for the same reasons.
        pg::call([] { pg::set_nested({{"jit", "off"}, {"enable_seqscan", "off"}, {"enable_bitmapscan", "off"}}); });
        for (const stats::LaneReport &lane : stats::report_lanes(relay_id))
            pending += lane.backlog.events;
    });
    return pending;
}

void guard_transform(const std::string &kind, const std::string &old_options, const std::string &changes,
                     const std::function<bool()> &has_waiting_events)
{
    if (!pg::select_value<bool>(R"sql(
            SELECT ($1::jsonb ? 'transform' AND $2::jsonb -> 'transform' = 'null'
                    AND ($2::jsonb ->> 'send_untransformed')::boolean IS NOT TRUE) IS TRUE)sql",
                                {old_options, changes}))
        return;
    log::as_owner([&] {
        if (has_waiting_events())
            throw pg::Error("cannot remove the transform, because the events that wait for it would be sent whole",
                            ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                            std::string("Deliver them first, and resend or discard the dead ones. If the receiver may "
                                        "see them whole, call outbox.alter_")
                                .append(kind)
                                .append(R"(() with {"transform": null, "send_untransformed": true}.)"));
    });
}

int lock_relay(const std::string &name)
{
    if (name == default_relay)
        ensure_default_relay();
    return find_relay_by("SELECT relay_id FROM outbox.relay WHERE name = $1 FOR UPDATE", name);
}

int lock_relay_and_parked(const std::string &name)
{
    const int relay_id = lock_relay(name);
    await_open_batches(relay_id);
    lock_parked_against_lanes(relay_id);
    return relay_id;
}

std::string create_relay(const std::string &name, const std::string &options)
{
    require_object(options);
    // It begins with the first event: from now on, or it would wait for somebody who does not come.
    if (name != default_relay)
        ensure_default_relay();
    require_new_name(name);
    std::string kept = *pg::query("SELECT jsonb_strip_nulls($1::jsonb - 'start')", {options}).front().front();
    const RelayOptions parsed = require_valid_options(kept, "{}");
    const int lanes = parsed.lanes;
    kept = settle_role("{}", options, stored_form(kept, parsed));
    warn_of_likely_mistakes(kept);
    notice_unmatched_types(kept);
    skip_restored_ids();
    const auto rows = pg::query("INSERT INTO outbox.relay (name, options, lanes, log_id)"
                                " VALUES ($1, $2::jsonb, $3::smallint, $4::uuid) RETURNING relay_id",
                                {name, kept, std::to_string(lanes), own_the_log()});
    const int relay_id = std::stoi(*rows.front().front());
    record_start(relay_id, lanes, options);
    end_restore_pause(id_of_schedule);
    if (name != default_relay && name != webhook_relay && // start_webhooks() warns, once the relay has its kind
        (parsed.kind != RelayKind::broker || *pg::settings::amqp_url() != '\0'))
        warn_of_unused_default();
    announce_relay_change_at_commit();
    return kept;
}

std::string alter_relay(const std::string &name, const std::string &changes)
{
    require_object(changes);
    if (!pg::query("SELECT 1 WHERE $1::jsonb ? 'start'", {changes}).empty())
        throw pg::Error("option \"start\" cannot be changed", ERRCODE_INVALID_PARAMETER_VALUE,
                        "Specify \"start\" when calling outbox.create_relay().");
    const std::string relay_id = std::to_string(lock_relay(name));
    require_own_relay(std::stoi(relay_id));
    const std::string old_options =
        pg::select_value("SELECT options FROM outbox.relay WHERE relay_id = $1::int", {relay_id});
    require_role_of(old_options);
    std::string options = merge_options(old_options, changes);
    const RelayOptions parsed = require_valid_options(options, old_options);
    guard_transform("relay", old_options, changes, [&] {
        return pending_events(std::stoi(relay_id)) > 0 ||
               !pg::query("SELECT FROM outbox.parked WHERE relay_id = $1::int LIMIT 1", {relay_id}).empty();
    });
    options = settle_role(old_options, changes, stored_form(options, parsed));
    warn_of_likely_mistakes(changes);
    notice_unmatched_types(changes);
    log::as_owner([&] { filter_parked(name, std::stoi(relay_id), parsed); });
    pg::query("UPDATE outbox.relay SET options = $2::jsonb WHERE relay_id = $1::int", {relay_id, options});
    if (name == default_relay)
        mark_default_relay_used();
    if (pg::select_value<bool>("SELECT $1::jsonb ? 'lanes'", {changes}))
        warn_if_slots_are_short();
    announce_relay_change_at_commit();
    return options;
}

void drop_relay(const std::string &name)
{
    const int relay_id = lock_relay_and_parked(name);
    require_own_relay(relay_id);
    // What was skipped before the relay came to it goes with the rest of the log that it has not settled.
    const auto parked =
        pg::query("SELECT count(*) FROM outbox.parked AS p WHERE relay_id = $1::int AND NOT " OUTBOX_AWAITED,
                  {std::to_string(relay_id)});
    if (parked.front().front() != "0")
        throw pg::Error(
            "relay \"" + name + "\" has " + *parked.front().front() + " events that are parked or dead",
            ERRCODE_OBJECT_IN_USE,
            "Deliver the parked events with outbox.retry_now(), and the dead ones with outbox.resend(). To delete them "
            "with the relay, use outbox.force_drop_relay(). Either way, its pending events are lost.");
    // outbox.drop_webhook() has warned of those of its relay.
    if (const std::int64_t pending = name == webhook_relay ? 0 : pending_events(relay_id); pending > 0)
        pg::warn("dropping relay \"" + name + "\" discards about " + std::to_string(pending) + " pending events");
    pg::query("DELETE FROM outbox.parked WHERE relay_id = $1::int", {std::to_string(relay_id)});
    pg::query("DELETE FROM outbox.progress WHERE relay_id = $1::int", {std::to_string(relay_id)});
    log::as_owner(
        [&] { pg::query("DELETE FROM outbox.declared_queue WHERE relay_id = $1::int", {std::to_string(relay_id)}); });
    skip_restored_ids();
    pg::query("DELETE FROM outbox.relay WHERE relay_id = $1::int", {std::to_string(relay_id)});
    if (name == default_relay)
        pg::query("INSERT INTO outbox.dropped_default DEFAULT VALUES");
    announce_relay_change_at_commit();
}

void pause_relay(const std::string &name, const pg::Value &reason)
{
    pg::query("UPDATE outbox.relay SET paused_at = clock_timestamp(), paused_by = session_user, pause_reason = $2,"
              "       resumed_at = NULL, resumed_by = NULL"
              " WHERE relay_id = $1::int",
              {std::to_string(lock_relay(name)), reason});
    announce_relay_change_at_commit();
}

void resume_relay(const std::string &name)
{
    const int relay_id = lock_relay(name);
    const std::string log_id = own_the_log();
    // A call that ends a pause is no sign that the caller knows of a loss.
    const std::optional<Relay> before = load_relay(relay_id);
    const bool clears_loss = before && before->at_home && !before->pause;
    if (name != webhook_relay)
        log::as_owner([&] { pg::query("SELECT outbox.begin_resume('relay', $1)", {name}); });
    pg::query("UPDATE outbox.relay SET resumed_at = clock_timestamp(), resumed_by = session_user,"
              "       lanes_change = CASE log_id WHEN $2::uuid THEN lanes_change END,"
              "       start = CASE log_id WHEN $2::uuid THEN start END, log_id = $2::uuid"
              " WHERE relay_id = $1::int",
              {std::to_string(relay_id), log_id});
    if (clears_loss)
        pg::query("UPDATE outbox.relay SET lost_at = NULL WHERE relay_id = $1::int", {std::to_string(relay_id)});
    end_restore_pause(relay_id);
    if (const auto relay = load_relay(relay_id))
        forget_crashes_of(*relay); // the keeper may not have seen the pause
    warn_if_slots_are_short();
    announce_relay_change_at_commit();
}

} // namespace outbox::relay
