#pragma once

#include "pg/guard.hpp"
#include "base/option_error.hpp"

namespace outbox::relay {

// Runs the body, whose OptionErrors become errors of the SQL function that was called.
template <typename F>
auto with_sql_errors(F &&body)
{
    try {
        return body();
    } catch (const OptionError &error) {
        throw pg::Error(error.what(), ERRCODE_INVALID_PARAMETER_VALUE, error.hint());
    }
}

} // namespace outbox::relay
