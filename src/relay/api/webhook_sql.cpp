// The C part of the webhook functions. The rest is in SQL: see sql/extension/40_webhooks.sql.
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/option_sql.hpp"
#include "pg/query.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/api/webhook_change.hpp"
#include "relay/webhook_store/announce.hpp"
#include "relay/webhook_store/endpoint_table.hpp"

OUTBOX_SQL_FUNCTION(outbox_create_webhook)
OUTBOX_SQL_FUNCTION(outbox_alter_webhook)
OUTBOX_SQL_FUNCTION(outbox_check_webhook)
OUTBOX_SQL_FUNCTION(outbox_start_webhooks)
OUTBOX_SQL_FUNCTION(outbox_ping_webhook)
OUTBOX_SQL_FUNCTION(outbox_passes_webhook_filter)

using namespace outbox;

Datum outbox_create_webhook(PG_FUNCTION_ARGS)
{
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
    return relay::change_options(fcinfo, [](const std::string &name, const std::string &changes) {
        return relay::with_sql_errors([&] { return relay::alter_webhook(name, changes); });
    });
}

// For the catalog of version 1.1, whose create_webhook() and alter_webhook() are written in SQL.
Datum outbox_check_webhook(PG_FUNCTION_ARGS)
{
    pg::require_preload();
    pg::require_arguments(fcinfo, {"name", "url", "options"});
    pg::entry([&] {
        relay::with_sql_errors([&] {
            relay::check_webhook(pg::text_argument(fcinfo, 0), pg::text_argument(fcinfo, 1),
                                 pg::jsonb_argument(fcinfo, 2));
        });
    });
    PG_RETURN_VOID();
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
