// The rules of this database as pg_trigger holds them. Reading them locks no tracked table, so DDL does not wait for
// tables that it has nothing to do with. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

extern "C" {
#include "utils/reltrigger.h"
}

namespace outbox::capture {

struct StoredRule {
    Trigger trigger; // its OID, name, type and argument
    Rule rule;       // with table and owner, but without the defaults that come from the table
};

// False only if the text certainly lacks the name. JSON or SQL may escape some of its characters.
bool may_contain(const char *argument, const char *name);

// A list of StoredRule: the row triggers with a readable rule, without the copies on partitions.
List *stored_rules();
// Only those of the tables (OIDs), and those whose text may contain one of the names (strings). This skips the parsing
// of all others.
List *stored_rules(List *tables, List *names);
// Only those whose trigger has a comment that contains the text.
List *rules_with_comment(const char *text);

// Writes stored.rule to its trigger, the trigger's TRUNCATE twin and its copies on partitions. Unlike CREATE OR REPLACE
// TRIGGER, this needs no privilege on the extension and keeps everything else about the triggers.
void store_rule(const StoredRule &stored);

// Returns the error that the table's next change would raise; null: none.
const ErrorData *try_rule(StoredRule stored);

// The hint of an error that refuses DDL because of the rule.
const char *hint_for(const StoredRule &stored);

} // namespace outbox::capture
