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
    std::string owner;
    bool empowers_owner; // the role is a superuser, and the owner, who can replace the function, is none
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

// Before each use, because the function can get another owner, and an old dump has roles that nobody has chosen. Throws
// pg::Error if it would empower an owner who is not in outbox.trusted_owner.
void require_trusted_owner(const Handler &handler);

// Returns the options (JSON) with "handler" or "transform" qualified and "role" filled in. Its default is the current
// user, or for a superuser the function's owner. The user must be able to SET ROLE to that role. Throws pg::Error.
std::string register_handler(const std::string &json, const HandlerOptions &options);
std::string register_transform(const std::string &json, const HandlerOptions &options, TransformUse use);

// Returns the registered `options`, which `changes` has made of `old_options`. Only a call that names the role may
// empower the function's owner, and that choice is recorded. Without it, a new function runs as its owner instead.
std::string settle_role(const std::string &old_options, const std::string &changes, const std::string &options);

// Before stored options (JSON) change: a role that changes them can take the events that wait for the handler, or
// redirect what the transform has read. Throws pg::Error unless the current user can SET ROLE to their role, or that
// role no longer exists.
void require_role_of(const std::string &options);

} // namespace outbox::relay
