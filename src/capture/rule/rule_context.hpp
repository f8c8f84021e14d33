// Where the SQL of a rule runs: always in the same settings, whatever the session's are, and as the owner of the
// table, so that who changes a row needs no privilege on what the rule reads.
//
// Server regime. If an error is raised in between, the abort of the (sub)transaction puts all back.
#pragma once

#include "pg/roles/user_code.hpp"

namespace outbox::capture {

// For what is no SQL of the rule itself, such as the casts and domain checks of its columns.
inline constexpr const char *catalog_only = "pg_catalog";

// The rule's search_path, and canonical settings. Returns what leave_rule_settings takes.
int enter_rule_settings(const char *search_path);
void leave_rule_settings(int nest_level);

// The rule's settings, as `owner`. It ends with pg::leave_user_code().
pg::Caller enter_rule_context(Oid owner, const char *search_path);

} // namespace outbox::capture
