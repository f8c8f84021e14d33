// C++ regime, inside a transaction.
#pragma once

#include "base/handler_error.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"

extern "C" {
#include "utils/acl.h"
}

namespace outbox::stats {

// The error as the session's role may see it, also from inside a SECURITY DEFINER function. `events` is the table of
// schema outbox that holds what the handler was given.
inline std::string visible_error(std::string error, const char *events = "event")
{
    const bool may_read =
        pg::call([&] { return pg_class_aclcheck(pg::table_oid(events), GetOuterUserId(), ACL_SELECT) == ACLCHECK_OK; });
    return may_read ? error : without_handler_message(std::move(error));
}

} // namespace outbox::stats
