// Adds a header that only the extension sets (log/header_names.hpp). Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
}

namespace outbox::capture {

// Both may be null.
inline Jsonb *joined_headers(Jsonb *first, Jsonb *second)
{
    if (first == nullptr || second == nullptr)
        return first != nullptr ? first : second;
    return DatumGetJsonbP(DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(first), JsonbPGetDatum(second)));
}

// `headers` may be null.
inline Jsonb *with_own_header(Jsonb *headers, const char *name, const char *json_value)
{
    const Datum added = DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf("{\"%s\": %s}", name, json_value)));
    return joined_headers(headers, DatumGetJsonbP(added));
}

} // namespace outbox::capture
