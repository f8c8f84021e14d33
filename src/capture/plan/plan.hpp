// The plan: a rule, compiled for the table whose rows the trigger sees. Server regime.
#pragma once

#include "capture/json/canonical_settings.hpp"
#include "capture/json/columns.hpp"
#include "capture/plan/soft_delete.hpp"
#include "capture/rule/rule.hpp"
#include "capture/rule/virtual_columns.hpp"

extern "C" {
#include "access/attmap.h"
#include "executor/tuptable.h"
}

namespace outbox::capture {

struct Breach;
struct Condition;
struct EntityPlan;
struct Queries;

struct CapturePlan {
    int column_count; // what data holds, in the table's order
    Column *columns;
    int attributes;                 // how many of the row's attributes must be taken apart
    VirtualColumns virtual_columns; // those that the rule's keys name

    Condition *condition; // null: every row counts
    ColumnList watch;     // none: an update counts if any captured column changed
    bool names_excluded_changes;
    ColumnList watched_excluded; // filled only if their changes are named

    ColumnList entity_id;
    ColumnList identity; // the same columns as data shows them
    ColumnList ordering_key;
    ColumnList workspace_id;
    ColumnList project_id;
    Tenants tenants; // which of these two the rule has
    ColumnList initiator_id;
    SoftDelete soft_delete;

    text *event_types[operation_count]; // null: not captured
    const char *verbs[operation_count];
    text *entity_type;
    const char *prefix;
    text *schema_version;
    const Breach *breach;        // of the contract (schema/contract.hpp); null: none
    List *initiator_id_settings; // see initiator_settings.hpp
    List *initiator_type_settings;
    Queries *queries;        // null: the event is made of the row alone
    bool serialize;          // the ordering key is locked before the event has an id
    bool at_commit;          // and that happens at commit (commit_queue.hpp)
    bool owns_key;           // the ordering key begins and ends with the row
    bool tells_of_another;   // data_query puts another row in the place of the one that changed
    bool splits_key_changes; // into a delete and an insert
    bool reports_removals;   // so the former tenant of a row can be told that it is gone

    bool coalesces;
    bool has_lists;
    // Of a coalescing rule. The trigger of a partition has none, and uses the plan of the partitioned table.
    EntityPlan *entity;
    AttrMap *places; // for such a trigger: where the partition has the table's columns
    // Why the queries of a coalescing rule cannot be compiled, if its events are recorded as failures instead.
    ErrorData *broken_queries;

    int max_payload_size; // bytes; 0: the setting counts
    bool truncate_oversize;
    bool record_failures; // a change of a row goes on without its event if that cannot be made

    Oid table;             // that has the rule. The trigger may be on one of its partitions
    Oid owner;             // of the rule
    SettingsMask settings; // what any value's text depends on
    List *relations;       // what was looked into beside the table itself: the rule's table, composite types
    int payload_size;      // of the largest payload up to now, within limits: the next buffer's size
};

// Takes apart as much of the slot's row as the plan needs. The row stays valid as long as the slot holds it, and the
// current memory context lives.
Row row_of(const CapturePlan &plan, TupleTableSlot *slot);

// The type of an event: raises invalid_parameter_value if it is too long to be a routing key.
text *event_type_of(const char *prefix, const char *verb);

// Compiles a complete rule in the current memory context. Raises what outbox.track() documents.
CapturePlan *compile_plan(const Rule &rule, Relation table);

// The same for events of the table as a whole, of a rule whose names are complete.
CapturePlan *compile_table_plan(const Rule &rule);

// For the trigger of a partition whose rule coalesces. The rule needs only its table.
CapturePlan *compile_partition_plan(const Rule &rule, Relation partition);

} // namespace outbox::capture
