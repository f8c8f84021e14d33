// Writes jsonb exactly as the server prints it. The server copies each string, and then escapes it byte by byte, which
// takes several times as long. Server regime.
#pragma once

#include "capture/json/json_string.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::capture {

void write_jsonb(StringInfo out, Jsonb *json);

} // namespace outbox::capture
