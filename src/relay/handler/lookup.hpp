// Finds a handler's function and role, and decides who may register one. C++ regime, inside a transaction.
#pragma once

#include "pg/guard.hpp"
#include "relay/message/options.hpp"

namespace outbox::relay {

struct Handler {
    Oid function;
    Oid role;
    std::string name; // schema-qualified
};

// Handlers are stored by name, so that they survive dumps and DROP FUNCTION followed by CREATE FUNCTION. Throws
// pg::Error unless the role exists and may call the function.
Handler find_handler(const HandlerOptions &options);

// Returns the options (JSON) with "handler" qualified and "role" filled in. The current user must be able to SET ROLE
// to that role. Throws pg::Error.
std::string register_handler(const std::string &json, HandlerOptions options);

// Before stored options (JSON) change: a role that changes them can take the events that wait for the handler. Throws
// pg::Error unless the current user can SET ROLE to their role, or that role no longer exists.
void require_role_of(const std::string &options);

} // namespace outbox::relay
