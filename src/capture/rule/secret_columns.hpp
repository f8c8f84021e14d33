// The columns that a rule hides although its author has not named them, because they may hold a secret.
//
// The rule's key "hidden" stores them, so a write never has to ask, and a column stays hidden whatever it is called
// later. A column leaves that key only when another key names it. outbox.secret_columns() has the names. Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

struct Secrets {
    Value hidden;    // the new value of the rule's key
    const char *key; // a column of entity_id that may hold a secret, and that the rule does not ask for; null: none
};

// `added` has the names that columns have just got.
Secrets find_secrets(Rule rule, Relation table, const Value &added = {});

// Tells of the columns that `rule` hides, unless `before` has them already.
void note_hidden_columns(Relation table, const Rule &rule, const Value &before);

// The columns that `current` omits or masks, and `rule` shows without naming them.
Value exposed_columns(Relation table, const Rule &current, const Rule &rule);
void warn_of_exposed_columns(Relation table, const Rule &current, const Rule &rule);

// The items as a JSON array, for a hint.
const char *json_array_of(const Value &value);

} // namespace outbox::capture
