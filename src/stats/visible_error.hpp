// C++ regime, inside a transaction.
#pragma once

#include "base/handler_error.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"

extern "C" {
#include "utils/acl.h"
}

namespace outbox::stats {

// Whether the session's role may read this table of schema outbox, also from inside a SECURITY DEFINER function.
inline bool may_read(const char *table)
{
    return pg::call(
        [&] { return pg_class_aclcheck(pg::table_oid(table), GetOuterUserId(), ACL_SELECT) == ACLCHECK_OK; });
}

// The error as that role may see it. `events` is the table that holds what the handler was given.
inline std::string visible_error(std::string error, const char *events = "event")
{
    return may_read(events) ? error : without_handler_message(std::move(error));
}

} // namespace outbox::stats
