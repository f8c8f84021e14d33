// What a coalescing rule needs beyond the plan of its events: the identity of its entities, and where their own rows
// and their lists are stored. Server regime.
#pragma once

#include "capture/json/canonical_settings.hpp"
#include "capture/lists/keyed_table.hpp"
#include "capture/rule/virtual_columns.hpp"
#include "pg/array.hpp"

extern "C" {
#include "access/attmap.h"
}

namespace outbox::capture {

// The table of a list, or one of its partitions.
struct ListPartition {
    KeyedTable rows;
    Condition *condition;         // null: every row is in the list
    std::span<AttrNumber> values; // the columns of an item
    ColumnList initiator_id;      // those of the rule's columns that this table has too
    int attributes;               // how many must be deformed for them
    VirtualColumns virtual_values;
};

// How a column sorts the items. Without a function, their JSON decides.
struct ItemOrder {
    FmgrInfo compare;
    Oid collation;
};

struct ListPlan {
    const char *name;
    std::string_view member; // `,"name":`
    // The name, and the types of the key and the values. Another session may edit the rule while changes wait for
    // the commit, so they name their list by this.
    std::string_view signature;
    Oid table;
    bool is_owned; // by the rule's owner
    bool has_objects;
    ColumnList columns; // of an item, numbered from 0
    TupleDesc attributes;
    std::span<ItemOrder> order;
    pg::Vector<ListPartition> partitions; // that hold rows
    ListPartition *partitioned;           // the table itself, if it has partitions
};

// The rule's table, or one of its partitions.
struct OwnPartition {
    KeyedTable rows;
    AttrMap *places; // of the table's columns in the partition; null: it is the table itself
};

struct EntityPlan {
    EntityKey key;
    Oid owner;
    TupleDesc columns;                   // of the table that the plan was compiled for
    pg::Vector<OwnPartition> partitions; // only if the rule has lists
    std::span<ListPlan> lists;
    List *tables;                                              // the OIDs of all tables and partitions above
    List *row_types;                                           // the relations of composite types in the lists
    std::pair<LocalTransactionId, SubTransactionId> locked_in; // where the tables were locked last
    SettingsMask settings;                                     // that the JSON of the lists depends on
};

// Compiles in the current memory context, and keeps the tables locked. The rule is complete.
EntityPlan *compile_entity(const Rule &rule, Relation table);

// Raises insufficient_privilege unless the rule's owner may read every row of the list's table.
void require_readable(const EntityPlan &entity, const ListPlan &list);

// Raises an error if the table of a list has no trigger, which would lose its changes.
void require_list_triggers(const EntityPlan &entity, Oid parent);

// Warns of each list whose table has inheritance children. The plan may be null.
void warn_of_incomplete_lists(const EntityPlan *entity);

// Null: the list is not stored in this table.
const ListPartition *find_partition(const ListPlan &list, Oid table);

} // namespace outbox::capture
