// How every guard finds the rules that depend on an object. The cost does not grow with the number of other rules
// (rule_index.hpp), and no tracked table is locked. Server regime.
#pragma once

#include "capture/catalog/stored_rule.hpp"
#include "pg/array.hpp"

namespace outbox::capture {

class RuleLookup {
  public:
    // The table's own rules.
    void add_table(Oid table);
    // The rules whose SQL or lists may name the object, which need not exist. A null schema is unknown.
    void add_name(const char *schema, const char *name);
    // Both, for a relation that exists.
    void add_relation(Oid relation);
    // The rules with the schema in their search_path, or in the name of a list's table.
    void add_schema(const char *schema);
    // The rules that may have this note (catalog/rule_notes.hpp).
    void add_note(const char *note);

    // The rules of an object and of all that is built on it: domains, arrays, relations, partitions, functions.
    void add_with_dependents(Oid catalog, Oid object);
    // The same for the objects that an event trigger reports, in sql_drop or else in ddl_command_end.
    void add_reported(bool drops);

    // A list of StoredRule, each once, in the order of their tables' OIDs.
    List *rules() const;

  private:
    struct Name {
        const char *schema;
        const char *name;
    };

    void search(const char *name, const char *scope, List **tables);
    bool is_wanted(const StoredRule &stored) const;
    List *tables_without_index() const;

    List *tables_ = NIL;     // all of their rules are wanted
    List *candidates_ = NIL; // their rules may have one of the names
    pg::Vector<Name> names_;
    bool has_notes_ = false;
    bool lacks_index_ = false;
};

} // namespace outbox::capture
