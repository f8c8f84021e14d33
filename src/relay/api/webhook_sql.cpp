// The C part of the webhook functions. The rest is in SQL: see sql/catalog.sql.
#include "log/write/append.hpp"
#include "pg/extension.hpp"
#include "pg/option_sql.hpp"
#include "pg/settings.hpp"
#include "relay/api/option_advice.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/installation.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/store/worker_demand.hpp"
#include "transport/http/address_policy.hpp"
#include "relay/webhook/announce.hpp"
#include "pg/modules.hpp"

OUTBOX_SQL_FUNCTION(outbox_check_webhook)
OUTBOX_SQL_FUNCTION(outbox_start_webhooks)
OUTBOX_SQL_FUNCTION(outbox_ping_webhook)

namespace outbox::relay {

namespace {

constexpr const char *relay_name = "outbox.webhooks";

void check_webhook(const std::string &url, const std::string &options)
{
    pg::require_module("http");
    webhook::parse_options(options_of_json(options));
    warn_of_likely_mistakes(options);
    const std::string host = webhook::host_of_url(url);
    if (!transport::AddressPolicy::parse(pg::settings::webhook_allowed_networks)->permits(host))
        pg::warn("requests to " + host + " will be refused, because the address is not public",
                 "If you trust it, add it to outbox_relay.webhook_allowed_networks.");
}

// The lock conflicts with the one under which outbox.drop_webhook() removes the relay.
void start_webhooks()
{
    const auto find = [] { return pg::query("SELECT log_id FROM outbox.relay WHERE " + is_kind(RelayKind::webhooks)); };
    pg::query("LOCK outbox.webhook IN ROW EXCLUSIVE MODE");
    if (find().empty())
        pg::query("LOCK outbox.webhook IN SHARE UPDATE EXCLUSIVE MODE"); // against a concurrent first webhook
    if (const auto found = find(); found.empty()) {
        create_relay(relay_name, "{}");
        pg::query("UPDATE outbox.relay SET options = '{\"webhooks\": true}' WHERE name = $1", {relay_name});
        warn_of_unused_default();
        warn_if_slots_are_short();
    } else if (found.front().front() != own_the_log()) {
        resume_relay(relay_name); // restored webhooks stay paused individually
    }
}

} // namespace

} // namespace outbox::relay

using namespace outbox;

Datum outbox_check_webhook(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name", "url", "options"});
    pg::entry([&] {
        relay::require_valid_name("webhook", pg::text_argument(fcinfo, 0));
        relay::with_sql_errors(
            [&] { relay::check_webhook(pg::text_argument(fcinfo, 1), pg::jsonb_argument(fcinfo, 2)); });
    });
    PG_RETURN_VOID();
}

Datum outbox_start_webhooks(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::entry(relay::start_webhooks);
    PG_RETURN_INT64(log::take_id().value);
}

Datum outbox_ping_webhook(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name"});
    auto *event_id = static_cast<pg_uuid_t *>(palloc(sizeof(pg_uuid_t)));
    *event_id = pg::entry([&] { return webhook::ping(pg::text_argument(fcinfo, 0)); });
    PG_RETURN_UUID_P(event_id);
}
