// outbox.routing_key_of(), for outbox.asyncapi(). The default depends on other options, so only the parser that the
// lanes use can tell it.
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"

extern "C" {
#include "utils/builtins.h"
}

OUTBOX_SQL_FUNCTION(outbox_routing_key_of)

Datum outbox_routing_key_of(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_arguments(fcinfo, {"relay_id"});
    return pg::entry([&] {
        const relay::RelayOptions options = relay::parse_options(relay::load_options(PG_GETARG_INT32(0)));
        const std::string text = relay::in_database(options.routing_key.text());
        return pg::call([&] { return CStringGetTextDatum(text.c_str()); });
    });
}
