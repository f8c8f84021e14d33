// The handlers' JSON parser as a SQL function, so that a test can give it text that is not JSON.
#include "pg/guard.hpp"
#include "relay/handler/jsonb_parser.hpp"

extern "C" {
#include "utils/builtins.h"
}

OUTBOX_SQL_FUNCTION(probe_jsonb)

Datum probe_jsonb(PG_FUNCTION_ARGS)
{
    return outbox::relay::parse_jsonb(text_to_cstring(PG_GETARG_TEXT_PP(0)));
}
