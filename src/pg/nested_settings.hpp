// Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "utils/guc.h"
}

namespace outbox::pg {

// Changes settings until the current GUC nest level ends.
inline void set_nested(std::initializer_list<std::pair<const char *, const char *>> settings)
{
    for (const auto &[name, value] : settings)
        (void)set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

} // namespace outbox::pg
