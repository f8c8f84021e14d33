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

// These return lists of StoredRule: the row triggers with a readable rule, without the copies on partitions. To find
// the rules that depend on an object, use rule_lookup.hpp.
List *rules_of(Oid table);
// Those of the tables (OIDs).
List *stored_rules(List *tables);
// Those of tables that have the entity, from up to two schemas.
List *rules_with_entity(const char *entity);

// These two read every trigger of the database. The second parses no rule.
List *stored_rules();
struct RuleText {
    Oid table;
    Oid trigger;
    const char *text;

    // False only if the text certainly lacks the name. JSON or SQL may escape some of its characters.
    bool may_contain(const char *name) const;
};
std::span<const RuleText> all_rule_texts();

// Writes stored.rule and the trigger's type to the trigger and its copies on partitions, and the rule to its TRUNCATE
// twin. Unlike CREATE OR REPLACE TRIGGER, this needs no privilege on the extension and keeps everything else.
void store_rule(const StoredRule &stored);

// Returns the error that the table's next change would raise; null: none.
const ErrorData *try_rule(StoredRule stored);

// The hint of an error that refuses DDL because of the rule.
const char *hint_for(const StoredRule &stored);

} // namespace outbox::capture
