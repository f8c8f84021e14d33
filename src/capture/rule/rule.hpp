// The rule: what the capture triggers of a table do. One grammar for outbox.track() and for the argument of a
// trigger that somebody wrote by hand: a JSON object whose keys rule.cpp describes in a table.
//
//   parse_rule      JSON -> Rule: keys, shapes, names, contradictions. Needs no table.
//   complete_rule   fills in what the rule leaves out, from the table (defaults.cpp)
//   check_columns   every column that the rule names exists (defaults.cpp)
//   rule_to_jsonb   the normal form: every key, one spelling. Two rules are equal if their normal forms are
//
// Server regime. Everything is palloc'd in the current memory context.
#pragma once

#include "pg/postgres.hpp"
#include "pg/tables/definitions.hpp"

#include <span>

extern "C" {
#include "utils/jsonb.h"
#include "utils/rel.h"
}

namespace outbox::capture {

enum class Operation : int { insert, update, remove, truncate };
inline constexpr int operation_count = 4;

// What a key holds: one string (a flag and a number as their text), several, or none (JSON null). Not given: the
// rule leaves the key out.
struct Value {
    bool given;
    int count;
    const char **items;
    const char **names; // of an object: the key of each item

    const char *text() const { return count > 0 ? items[0] : nullptr; }
    bool has(const char *item) const
    {
        return std::any_of(items, items + count, [&](const char *known) { return strcmp(known, item) == 0; });
    }
    bool has_name(const char *name) const { return Value{.count = count, .items = names}.has(name); }
    bool is(const char *choice) const { return count > 0 && strcmp(items[0], choice) == 0; }
    // These return copies. The first two add what is not there yet, and the last also takes a member of an object.
    Value with(const char *item) const;
    Value with(const Value &more) const;
    Value without(const char *name) const;
};

// In the current memory context; the item itself is not copied.
Value single_value(const char *item);

// A member of the key "lists": the rows of another table that refer to the entity.
struct ListRule {
    const char *name;
    Value table;
    Value key; // the table's columns that hold entity_id
    Value value;
    Value condition;
    Value mask;
    bool has_objects; // "value" is an array
};

// Some of the two kinds of tenant.
struct Tenants {
    bool workspace;
    bool project;

    bool any() const { return workspace || project; }
    void operator|=(Tenants more)
    {
        workspace |= more.workspace;
        project |= more.project;
    }
};

struct Rule {
    Oid table; // that the rule was written for: of a partition's trigger, the partitioned table
    Oid owner; // of that table: the rule's SQL runs as this role

    Value entity;
    Value prefix;
    Value entity_id;
    Value ordering_key;
    Value verbs[operation_count]; // none: the operation is not captured
    Value columns;                // none: all but exclude
    Value exclude;
    Value include;
    Value hidden; // see secret_columns.hpp
    Value watch;  // none: every captured column
    Value excluded_changes;
    Value ignore;
    Value condition;
    Value soft_delete;
    Value workspace_id;
    Value project_id;
    Value initiator_id;
    Value initiator_id_setting;
    Value initiator_type_setting;
    Value schema_version;
    Value contract;
    Value variant;
    Value enrich; // name -> SQL
    Value data_query;
    Value previous_query;
    Value search_path;
    Value serialize;
    Value mask; // column -> way
    Value numbers;
    Value on_failure;
    Value max_event_size; // bytes; none: the setting counts
    Value on_oversize;
    Value coalesce;
    std::span<ListRule> lists;

    bool coalesces() const { return coalesce.is("true") || !lists.empty(); }

    bool captures(const char *column) const
    {
        return columns.count > 0 ? columns.has(column) : !exclude.has(column) && !hidden.has(column);
    }
    bool publishes(const char *column) const
    {
        return data_query.count == 0 && captures(column) && !mask.has_name(column);
    }
    // These also know that a virtual column is captured only if "columns" names it.
    bool captures(Form_pg_attribute column) const
    {
        return !column->attisdropped && captures(NameStr(column->attname)) &&
               (columns.count > 0 || !pg::is_virtual(column));
    }
    bool publishes(Form_pg_attribute column) const { return captures(column) && publishes(NameStr(column->attname)); }

    // SQL that runs when an event is made; the condition, an expression over the row alone, is not meant.
    bool has_queries() const
    {
        return variant.count > 0 || enrich.count > 0 || data_query.count > 0 || previous_query.count > 0;
    }
    void remove_queries() { variant = enrich = data_query = previous_query = {}; }
    // A list counts as SQL: it reads a table as the owner, and finds that table by the search_path.
    bool has_sql() const { return has_queries() || condition.count > 0 || !lists.empty(); }
    std::array<Value, 5> sql() const { return {condition, variant, enrich, data_query, previous_query}; }
    const Value &verb(Operation operation) const { return verbs[static_cast<int>(operation)]; }

    Tenants tenants() const { return {.workspace = workspace_id.count > 0, .project = project_id.count > 0}; }

    // These four need complete verbs.
    bool reports(Operation operation) const { return verb(operation).count > 0; }
    bool reports_key_changes() const { return reports(Operation::insert) && reports(Operation::remove); }
    // The rule of a link table may call a delete an update of the parent.
    bool reports_removals() const
    {
        const char *removed = verb(Operation::remove).text();
        return removed != nullptr && !verb(Operation::insert).is(removed) && !verb(Operation::update).is(removed);
    }
    // A soft delete arrives as an update, and so does what enters or leaves the condition, or goes to another entity.
    bool needs_updates() const
    {
        return reports(Operation::update) || reports_key_changes() || soft_delete.count > 0 || condition.count > 0 ||
               data_query.count > 0;
    }
};

// The keys that default to a column, if the table has one of this name.
struct ColumnDefault {
    Value Rule::*value;
    const char *column;
};
inline constexpr ColumnDefault column_defaults[] = {{&Rule::soft_delete, "deleted_at"},
                                                    {&Rule::workspace_id, "workspace_id"},
                                                    {&Rule::project_id, "project_id"},
                                                    {&Rule::initiator_id, "initiator_id"}};

// Raises invalid_parameter_value for what no table could make valid.
Rule parse_rule(Jsonb *json);

// only_given: leaves out the keys that the rule leaves out, so that their defaults still apply.
// "include", "hidden", "excluded_changes", "coalesce" and "lists" appear only if in use.
Jsonb *rule_to_jsonb(const Rule &rule, bool only_given = false);

// A key that names columns.
struct ColumnKey {
    const char *name;
    int count;
    const char **columns;
    Value Rule::*value;
};

// Fills `keys` (room for column_key_count); returns how many.
inline constexpr int column_key_count = 13;
int column_keys(const Rule &rule, ColumnKey *keys);

// The columns of the primary key, the replica identity, or the oldest unique index on NOT NULL columns; or none.
Value key_columns(Relation table);
// Their index, or InvalidOid.
Oid key_index(Relation table);

// Whether entity_id includes a unique key. The columns that partition the table need not be in it.
bool has_unique_entities(Relation table, const Rule &rule);
// Raises invalid_table_definition if it does not.
void require_unique_entities(Relation table, const Rule &rule);

// Whether entity_id is unique, but only by a constraint that is checked after the statement or at the commit.
bool has_deferrable_key(Relation table, const Rule &rule);
// While two rows have the same key, the delete event of one would make a copy lose the other. So such a rule coalesces,
// unless it says otherwise. Returns true if it has changed the rule.
bool imply_coalescing(Rule *rule, Relation table);

// Where the names in the rule's SQL are looked up, if it does not say so: the schema of the table it was written for.
void complete_search_path(Rule *rule, Oid schema);

// entity_name: the default entity, the name of the table the rule was written for. Raises
// invalid_table_definition if the table has no usable key and the rule names none.
void complete_rule(Rule *rule, Relation table, const char *entity_name);

// Only entity, prefix and verbs: all that an event of the table as a whole needs.
void complete_names(Rule *rule, const char *entity_name);

// Only workspace_id and project_id, for a rule that may not fit its table.
void complete_tenants(Rule *rule, Oid table);

// Raises undefined_column.
void check_columns(const Rule &rule, Relation table);

// False for dropped columns, and for those that are computed when they are read.
bool is_stored(Form_pg_attribute column);

// The names of the columns, for a hint.
const char *list_columns(TupleDesc columns);
// The place of the column that the rule's key names. Raises undefined_column.
int require_column(Relation table, const char *name, const char *key);

// The zero-based place of a column; -1: there is none of this name.
int find_column(TupleDesc columns, const char *name);
// The same for a default, which never chooses a virtual column.
int find_stored_column(TupleDesc columns, const char *name);

} // namespace outbox::capture
