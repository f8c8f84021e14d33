// The C part of the webhook functions, which creates and alters webhooks. The rest is in sql/extension/40_webhooks.sql.
// A call stores only options that the worker can parse, and leaves a row in outbox.webhook_change, so the worker
// reloads that webhook after the commit. C++ regime, inside a transaction.
#include "log/as_owner.hpp"
#include "log/write/append.hpp"
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/modules.hpp"
#include "pg/option_sql.hpp"
#include "pg/query.hpp"
#include "pg/secret_statements.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/api/duplicate_name.hpp"
#include "relay/api/option_advice.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/api/webhook_advice.hpp"
#include "relay/handler/lookup.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/restore_pause.hpp"
#include "relay/store/worker_demand.hpp"
#include "relay/webhook/url.hpp"
#include "relay/webhook_store/announce.hpp"
#include "relay/webhook_store/endpoint_table.hpp"
#include "transport/http/address_policy.hpp"
#include "transport/pem.hpp"
#include "worker/commit_actions.hpp"
#include "worker/registry.hpp"

namespace outbox::relay {

namespace {

void warn_of_uppercase_uuid(const std::string &options)
{
    if (pg::select_value<bool>(R"sql(
            SELECT concat($1::jsonb -> 'workspace_id', $1::jsonb -> 'project_id') ~ '"(?=[^"]*[A-F])[0-9A-F-]{36}"')sql",
                               {options}))
        pg::warn("an uppercase workspace_id or project_id does not match a uuid column",
                 "Write the UUID in lowercase.");
}

// SQL reads "dead_retention" and "max_retained", so they are stored as plain numbers.
std::string with_plain_retention(const std::string &json)
{
    const webhook::Options options = webhook::options_of(json);
    std::string plain = pg::select_value(R"sql(
        SELECT $1::jsonb || jsonb_strip_nulls(jsonb_build_object('dead_retention', nullif($2, 0), 'max_retained', nullif($3, 0))))sql",
                                         {json, options.dead_retention, options.max_retained});
    if (!options.has_transform())
        return plain;
    pg::call([] { announce_relay_change_at_commit(); }); // the keeper keeps track of the roles
    return register_transform(plain, options.transform, TransformUse::requests);
}

// Creates the relay for webhooks, or resumes it after a restore. Returns an unused webhook_id.
// The lock conflicts with the one under which outbox.drop_webhook() removes the relay.
std::int64_t start_webhooks()
{
    const auto find = [] {
        return pg::query("SELECT log_id, relay_id FROM outbox.relay WHERE " + is_kind(RelayKind::webhooks));
    };
    pg::query("LOCK outbox.webhook IN ROW EXCLUSIVE MODE");
    if (find().empty())
        pg::query("LOCK outbox.webhook IN SHARE UPDATE EXCLUSIVE MODE"); // against a concurrent first webhook
    if (const auto found = find(); found.empty()) {
        create_relay(webhook_relay, "{}");
        pg::query("UPDATE outbox.relay SET options = '{\"webhooks\": true}' WHERE name = $1", {webhook_relay});
        end_restore_pause(id_of_schedule); // only now is an unused `default` dormant
        warn_of_unused_default();
        warn_if_slots_are_short();
    } else if (found.front().front() != own_the_log()) {
        resume_relay(webhook_relay); // restored webhooks stay paused individually
    } else {
        end_restore_pause(std::stoi(found.front().back().value()));
    }
    return pg::call([] { return log::take_id().value; });
}

// Returns the webhook_id.
std::int64_t insert_webhook(const std::string &name, const std::string &url, const std::string &options)
{
    const std::int64_t id = start_webhooks();
    if (pg::change(R"sql(
            INSERT INTO outbox.webhook (webhook_id, name, url, options, log_id)
            SELECT $1, $2, $3, jsonb_strip_nulls($4::jsonb), log_id FROM outbox.installation ON CONFLICT DO NOTHING)sql",
                   {id, name, url, options}) == 0)
        refuse_duplicate("webhook", name);
    pg::change("INSERT INTO outbox.webhook_change VALUES ($1, false)", {id});
    return id;
}

// Passing the current secret again is no rotation, so a trigger can send all of its row on every update.
// Returns whether the secret is new.
bool change_secret(std::int64_t id, const std::string &changes)
{
    const bool is_new = 0 < pg::change(R"sql(
        UPDATE outbox.webhook
           SET secret = outbox.webhook_key($2::jsonb -> 'secret'), secret_text = $2::jsonb ->> 'secret', old_secret = secret,
               old_secret_until = clock_timestamp() + '1 day'
         WHERE webhook_id = $1 AND $2::jsonb -> 'secret' <> to_jsonb(coalesce(secret_text, 'whsec_' || encode(secret, 'base64'))))sql",
                                       {id, changes});
    pg::change(R"sql(
        UPDATE outbox.webhook SET old_secret_until = clock_timestamp() + least(greatest(($2::jsonb ->> 'overlap')::interval, '0'), '1 year')
         WHERE webhook_id = $1 AND $2::jsonb ->> 'overlap' IS NOT NULL AND old_secret_until > clock_timestamp())sql",
               {id, changes});
    return is_new;
}

// The relay is asked first, because it moves events from the log to the tables.
bool has_untransformed_events(std::int64_t id)
{
    const auto relays = pg::select<int>("SELECT relay_id FROM outbox.relay WHERE " + is_kind(RelayKind::webhooks));
    return (!relays.empty() && pending_events(std::get<0>(relays.front())) > 0) || pg::select_value<bool>(R"sql(
        SELECT EXISTS (SELECT FROM outbox.webhook_delivery WHERE webhook_id = $1 AND (awaits_transform OR body IS NULL))
            OR EXISTS (SELECT FROM outbox.webhook_deferred WHERE webhook_id = $1))sql",
                                                                                                          {id});
}

// Whoever changes the URL need not know the credentials, and must not learn them that way. A change of "auth" replaces
// all of it, so its "token_url" needs no such check.
void guard_credentials(const std::string &old_options, const pg::Value &old_auth, const std::string &changes)
{
    const auto kept = pg::select_value<pg::Value>(R"sql(
        SELECT string_agg(format('"%s"', key), ' and ')
          FROM (VALUES ('headers', $1::jsonb -> 'headers'), ('auth', $2::jsonb)) AS stored (key, value)
         WHERE value <> '{}' AND NOT $3::jsonb ? key)sql",
                                                  {old_options, old_auth, changes});
    if (kept)
        throw pg::Error("the stored " + *kept + " would be sent to another host", ERRCODE_INVALID_PARAMETER_VALUE,
                        "Give " + *kept + " together with the new URL. The value null removes an option.");
}

void warn_if_not_allowed(const std::string &host)
{
    if (!transport::AddressPolicy::parse(pg::settings::webhook_allowed_networks)->permits(host))
        pg::warn("requests to " + in_database(host) + " will be refused, because the address is not public",
                 "If you trust it, add it to outbox_relay.webhook_allowed_networks.");
}

// The option "auth" after these changes, as JSON. It has its own column, which no view shows.
pg::Value changed_auth(const pg::Value &old, const std::string &changes)
{
    const auto [is_given, is_object, auth] = pg::select<bool, bool, pg::Value>(R"sql(
        SELECT given IS NOT NULL, jsonb_typeof(given) IN ('object', 'null') IS TRUE, nullif(jsonb_strip_nulls(given), 'null')
          FROM (SELECT $1::jsonb -> 'auth') AS a (given))sql",
                                                                               {changes})
                                                 .at(0);
    if (!is_given)
        return old;
    if (!is_object)
        throw OptionError("option \"auth\" must be an object",
                          R"(For a fixed token, use {"headers": {"Authorization": "Bearer ..."}}.)");
    if (auth != old &&
        transport::expiry_of(webhook::auth_of(auth).certificate) < std::chrono::floor<std::chrono::seconds>(wall_now()))
        throw OptionError("the client certificate has expired", "Have a new one issued.");
    return auth;
}

void store_auth(std::int64_t id, const pg::Value &auth)
{
    pg::change("UPDATE outbox.webhook SET auth = $2::jsonb WHERE webhook_id = $1", {id, auth});
}

// Like a new URL, these also resume the webhook. Any other change only retries, because it must not enable a webhook
// that its receiver has disabled, or clear the report of a loss.
bool changes_way_to_receiver(const std::string &old_options, const std::string &options)
{
    return pg::select_value<bool>(R"sql(
        SELECT ($1::jsonb -> 'requests', $1::jsonb -> 'ca') IS DISTINCT FROM ($2::jsonb -> 'requests', $2::jsonb -> 'ca'))sql",
                                  {old_options, options});
}

// A retry also ends the wait that a receiver has asked for, so options that cannot affect a request cause none.
bool may_be_cure(const std::string &old_options, const std::string &options)
{
    return pg::select_value<bool>(R"sql(
        SELECT $1::jsonb - others <> $2::jsonb - others
          FROM (SELECT '{critical, dead_retention, entities, event_types, initiator_types, log_requests, max_backlog, max_retained}'::text[])
               AS o (others))sql",
                                  {old_options, options});
}

void check_webhook(const std::string &name, const std::string &url, const std::string &options, const pg::Value &auth)
{
    require_valid_name("webhook", name);
    pg::require_module("http");
    const webhook::Options parsed = webhook::options_of(options);
    warn_of_likely_mistakes(options);
    const std::string host = webhook::host_of_url(pg::utf8(url));
    const webhook::Auth parsed_auth = webhook::auth_of(auth);
    webhook::check_credentials(parsed_auth, url, parsed);
    warn_if_not_allowed(host);
    if (parsed_auth.uses_tokens())
        warn_if_not_allowed(webhook::host_of_url(parsed_auth.token_url));
}

// Returns whether the webhook gets its first tenant. One that was undecided before may stay so, because it is held.
bool check_tenant_change(const std::string &name, const std::string &old_options, const std::string &options)
{
    const auto [had_tenant, differs, was_critical] = pg::select<bool, bool, bool>(R"sql(
        SELECT coalesce(old ->> 'workspace_id', old ->> 'project_id') IS NOT NULL,
               (old ->> 'workspace_id', old ->> 'project_id') IS DISTINCT FROM (new ->> 'workspace_id', new ->> 'project_id'),
               (old ->> 'critical')::boolean IS TRUE
          FROM (SELECT $1::jsonb, $2::jsonb) AS o (old, new))sql",
                                                                                  {old_options, options})
                                                         .at(0);
    if (had_tenant && differs)
        throw pg::Error("the workspace and project of a webhook cannot be changed", ERRCODE_INVALID_PARAMETER_VALUE,
                        "Create a new webhook. The backlog of this one belongs to its current tenant.");
    if (was_critical)
        refuse_missing_tenant(name, options);
    return differs;
}

// These two are called with the user's rights, which decide about the role of a transform. They return JSON.
std::string create_webhook(const std::string &name, const std::string &url, const std::string &options)
{
    const pg::KeptPlans kept_plans;
    require_object(options);
    const std::string trimmed_url = pg::select_value(R"sql(SELECT btrim($1, E' \t\r\n'))sql", {url});
    std::string kept = pg::select_value("SELECT $1::jsonb - '{secret, auth}'::text[]", {options});
    const pg::Value auth = changed_auth(std::nullopt, options);
    check_webhook(name, trimmed_url, kept, auth);
    warn_of_uppercase_uuid(kept);
    notice_unmatched_types(kept);
    kept = settle_role("{}", options, with_plain_retention(kept));
    refuse_missing_tenant(name, kept);
    warn_of_wrong_copy(name, "{}", kept);
    std::string result;
    log::as_owner([&] {
        const std::int64_t id = insert_webhook(name, trimmed_url, kept);
        pg::change(R"sql(
            UPDATE outbox.webhook SET secret = outbox.webhook_key($2::jsonb -> 'secret'), secret_text = $2::jsonb ->> 'secret'
             WHERE webhook_id = $1 AND $2::jsonb ->> 'secret' IS NOT NULL)sql",
                   {id, options});
        if (auth)
            store_auth(id, auth);
        result = pg::select_value(R"sql(
            SELECT jsonb_build_object('name', name, 'secret', coalesce(secret_text, 'whsec_' || encode(secret, 'base64')))
              FROM outbox.webhook WHERE webhook_id = $1)sql",
                                  {id});
    });
    return result;
}

std::string alter_webhook(const std::string &name, const std::string &changes)
{
    const pg::KeptPlans kept_plans;
    require_object(changes);
    std::int64_t id = 0;
    std::string old_url;
    std::string url;
    std::string old_options;
    pg::Value old_auth;
    bool ends_wait_for_role = false;
    log::as_owner([&] {
        id = pg::select_value<std::int64_t>("SELECT outbox.lock_webhook($1, retry => $2::jsonb ? 'url')",
                                            {name, changes});
        std::tie(old_url, url, old_options, old_auth) =
            pg::select<std::string, std::string, std::string, pg::Value>(R"sql(
            SELECT url, coalesce(btrim($2::jsonb ->> 'url', E' \t\r\n'), url), options, auth::text
              FROM outbox.webhook WHERE webhook_id = $1)sql",
                                                                         {id, changes})
                .at(0);
        ends_wait_for_role = pg::select_value<bool>(R"sql(
            SELECT $2::jsonb ? 'role' AND EXISTS (SELECT FROM outbox.roles_needed() WHERE (kind, name) = ('webhook', $1)))sql",
                                                    {name, changes});
    });
    require_role_of(old_options);
    std::string options = pg::select_value("SELECT $1::jsonb - '{url, secret, overlap, auth}'::text[]",
                                           {merge_options(old_options, changes)});
    const pg::Value auth = changed_auth(old_auth, changes);
    check_webhook(name, url, options, auth);
    if (webhook::origin_of(url) != webhook::origin_of(old_url))
        guard_credentials(old_options, old_auth, changes);
    guard_transform("webhook", old_options, changes, [&] { return has_untransformed_events(id); });
    notice_unmatched_types(changes);
    options = settle_role(old_options, changes, with_plain_retention(options));
    warn_of_uppercase_uuid(changes);
    warn_of_wrong_copy(name, old_options, options);
    const bool gets_tenant = check_tenant_change(name, old_options, options);
    log::as_owner([&] {
        pg::change(R"sql(
            UPDATE outbox.webhook SET url = $2, options = $3::jsonb, got_tenant_later = got_tenant_later OR $4 WHERE webhook_id = $1)sql",
                   {id, url, options, gets_tenant});
        const bool has_new_secret = change_secret(id, changes);
        if (auth != old_auth)
            store_auth(id, auth);
        if (auth != old_auth || ends_wait_for_role || changes_way_to_receiver(old_options, options))
            pg::query("SELECT outbox.lock_webhook($1, retry => true)", {name});
        else if (has_new_secret || may_be_cure(old_options, options))
            pg::change("INSERT INTO outbox.webhook_change (webhook_id, retry, retry_now) VALUES ($1, false, true)",
                       {id});
    });
    return pg::select_value("SELECT $1::jsonb - 'headers'", {options});
}

} // namespace

} // namespace outbox::relay

OUTBOX_SQL_FUNCTION(outbox_create_webhook)
OUTBOX_SQL_FUNCTION(outbox_alter_webhook)
OUTBOX_SQL_FUNCTION(outbox_start_webhooks)
OUTBOX_SQL_FUNCTION(outbox_ping_webhook)
OUTBOX_SQL_FUNCTION(outbox_passes_webhook_filter)

using namespace outbox;

Datum outbox_create_webhook(PG_FUNCTION_ARGS)
{
    pg::hide_current_statement();
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name", "url", "options"});
    return pg::entry([&] {
        return pg::jsonb_result(relay::with_sql_errors([&] {
            return relay::create_webhook(pg::text_argument(fcinfo, 0), pg::text_argument(fcinfo, 1),
                                         pg::jsonb_argument(fcinfo, 2));
        }));
    });
}

Datum outbox_alter_webhook(PG_FUNCTION_ARGS)
{
    pg::hide_current_statement();
    return relay::change_options(fcinfo, [](const std::string &name, const std::string &changes) {
        return relay::with_sql_errors([&] { return relay::alter_webhook(name, changes); });
    });
}

Datum outbox_start_webhooks(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    PG_RETURN_INT64(pg::entry(relay::start_webhooks));
}

Datum outbox_ping_webhook(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    auto *event_id = static_cast<pg_uuid_t *>(palloc(sizeof(pg_uuid_t)));
    *event_id = pg::entry([&] { return webhook::ping(pg::text_argument(fcinfo, 0)); });
    PG_RETURN_UUID_P(event_id);
}

Datum outbox_passes_webhook_filter(PG_FUNCTION_ARGS)
{
    pg::require_arguments(fcinfo, {"options", "event_type"});
    PG_RETURN_BOOL(pg::entry([&] {
        const auto text = [&](int number) {
            return PG_ARGISNULL(number) ? pg::Value{} : pg::utf8(pg::text_argument(fcinfo, number));
        };
        const relay::Filter filter =
            relay::with_sql_errors([&] { return webhook::options_of(pg::jsonb_argument(fcinfo, 0)).filter; });
        return filter.event_types.passes(text(1)) && filter.entities.passes(text(2)) &&
               filter.initiator_types.passes(text(3));
    }));
}
