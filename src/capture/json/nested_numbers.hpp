// Arrays and composite values under "numbers": "string". They are written as to_json() writes them, except that their
// bigint and numeric values are strings. Server regime.
#pragma once

#include "capture/json/json_writer.hpp"

namespace outbox::capture {

bool has_nested_numbers(Oid type);

void write_nested_numbers(StringInfo out, Oid type, Datum value);

} // namespace outbox::capture
