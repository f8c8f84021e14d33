// Finds the function and role of a handler or transform, and decides who may register one. C++ regime, inside a
// transaction.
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

// What becomes of a transform's result. It decides which return types are allowed.
enum class TransformUse { message, part_of_json, requests };
inline TransformUse transform_use(const RelayOptions &options)
{
    return embeds_envelope(options.body) ? TransformUse::part_of_json : TransformUse::message;
}
Handler find_transform(const HandlerOptions &options, TransformUse use);

// Returns the options (JSON) with "handler" or "transform" qualified and "role" filled in. The current user must be
// able to SET ROLE to that role. Throws pg::Error.
std::string register_handler(const std::string &json, const HandlerOptions &options);
std::string register_transform(const std::string &json, const HandlerOptions &options, TransformUse use);

// A function that replaces another inherits its role, which nobody has chosen for it. So this gives the warning that a
// new destination gets for a superuser's default role. Both arguments are in their stored form.
void warn_of_new_function(const std::string &old_options, const std::string &options);

// Before stored options (JSON) change: a role that changes them can take the events that wait for the handler, or
// redirect what the transform has read. Throws pg::Error unless the current user can SET ROLE to their role, or that
// role no longer exists.
void require_role_of(const std::string &options);

} // namespace outbox::relay
