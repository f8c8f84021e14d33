// Exempts one role from FORCE ROW LEVEL SECURITY on its own tables. A rule describes every row, whichever tenant's
// session changed it, and its owner could turn the option off anyway.
//
// The server's SECURITY_NOFORCE_RLS cannot do this: it exempts every owner, so a view or SECURITY DEFINER function of
// another role would show that role's hidden rows. Instead, a planner hook removes the policies where the exempt role
// itself is checked. Wherever the hook does not reach, the policies apply.
//
// Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// A cursor option for a kept plan that always runs under the same exemption, and so need not be made again.
inline constexpr int always_exempt_plan = 1 << 30;

void install_planner_and_function_hooks();

// InvalidOid: nobody is exempt. The abort of a (sub)transaction pops what it pushed.
void push_exempt_role(Oid role);
void pop_exempt_role();

Oid exempt_role();
// Whether a role is pushed, also if it is InvalidOid.
bool in_user_code();

} // namespace outbox::pg
