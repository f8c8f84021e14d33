// The settings in which the application passes the initiator. An entry of a rule names a setting, or one member of a
// setting that holds a JSON object, as in "request.jwt.claims->>sub". Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// `field` is the event's, for messages. Raises insufficient_privilege for a setting that only superusers may read.
List *compile_settings(const Value &entries, const char *field);

// For a new rule. A stored one may have an entry that names no setting, and its table's writes must go on.
void check_setting_names(const Value &entries, const char *key);

// The first value that is neither unset, empty nor a JSON object; null: none.
text *value_of_settings(const List *settings);

} // namespace outbox::capture
