// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/guc.h"
#include "utils/rls.h"
}

namespace outbox::pg {

// The scripts of pg_dump turn both settings off.
inline bool is_restoring()
{
    return !check_function_bodies && !row_security;
}

} // namespace outbox::pg
