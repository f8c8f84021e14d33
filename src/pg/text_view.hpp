// The bytes of a text value that is not TOASTed. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// For a null, data() is null.
inline std::string_view view_of(const text *value)
{
    return value != nullptr ? std::string_view(VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)) : std::string_view();
}

} // namespace outbox::pg
