// What a DDL command changed, as far as rules can depend on it. The guards read this list instead of the command, so
// they treat all spellings of a change alike. Server regime, inside an event trigger.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
}

namespace outbox::capture {

struct SchemaChange {
    enum class Kind : std::uint8_t {
        column_added,
        column_dropped,
        column_renamed,
        column_retyped,
        object_gone,   // a relation or function was dropped, renamed or moved
        value_renamed, // of an enum
    };

    Kind kind;
    Oid object;           // of a column: its table, view or composite type; of a value: its enum
    const char *name;     // of the column, object or value, before the change
    const char *new_name; // of a renamed column or relation
    const char *schema;   // of the object; null: unknown

    bool renames_relation() const { return kind == Kind::object_gone && new_name != nullptr; }
    bool is_of_column() const { return kind != Kind::object_gone && kind != Kind::value_renamed; }
};

// Lists of SchemaChange. The first is for sql_drop, which sees every dropped column, also one that a CASCADE dropped.
// The second is for ddl_command_end, and includes the inheritors of the altered table and the tables of a type.
List *dropped_objects();
List *altered_objects(Node *command);

// The names that a command is about to add, change or remove, outside an event trigger. Every change of a column counts
// as a rename.
List *intended_changes(Node *command);

} // namespace outbox::capture
