// The rule key "contract": records a schema version whenever the shape of the payload changes. A plan reads the version
// when it is compiled, so rows cost nothing extra.
//
// DDL that breaks a compatible contract is a breach, which the transaction may still undo. It is refused at commit, or
// when an event would show it. Server regime.
#pragma once

#include "capture/plan/change.hpp"

extern "C" {
#include "commands/trigger.h"
}

namespace outbox::capture {

// Does nothing if the rule has no contract. Raises an error if the change violates it.
void record_contract(const Rule &rule);

// The same, but returns false in place of that error, and adds the table to breached_tables().
bool try_record_contract(const Rule &rule);

// The OIDs of the tables that have had a breach in this transaction.
List *breached_tables();

// The error that the commit would raise now for the table of this trigger; null: none.
const ErrorData *current_breach(const Trigger &trigger, Relation table);

// Makes the plan refuse the events that the breach affects, through check_breach().
void attach_breach(CapturePlan *plan, Relation table, const ErrorData &breach);
void check_breach(const CapturePlan &plan, const Change &change);

// make_plan(), with the current breach attached.
CapturePlan *make_checked_plan(const TriggerData *call);

} // namespace outbox::capture
