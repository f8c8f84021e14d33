// The SQL of a rule that runs when an event is made: variant and enrich, joined into one statement, data_query and
// previous_query. Each gets the new row as $1 and the old row as $2 (null where there is none), reads with a snapshot
// taken under the lock of the event's ordering key (key_lock.hpp), and calls no volatile function, so it only reads.
//
// Server regime.
#pragma once

#include "capture/plan/change.hpp"
#include "capture/plan/query_batch.hpp"

extern "C" {
#include "access/attmap.h"
#include "executor/spi.h"
}

namespace outbox::capture {

struct Query {
    SPIPlanPtr plan;    // null: the rule has none
    int generation;     // of the plan that was looked at last
    TupleDesc result;   // what `columns` describes; null: not run yet
    ColumnList columns; // of its result
    Query *rescannable; // its form for a batch, whose plan is null if there is none; null: not needed yet
};

struct Queries {
    Query values; // the variant, if the rule has one, then what enriches data
    Query data;
    Query previous;
    bool has_variant;
    bool reads_tables; // not only the two rows
    List *tables;      // the OIDs of those that it names, and of its own
    bool numbers_as_strings;
    const char *table;
    const char *search_path;
    MemoryContext context; // the plan's
    // Of a partition: makes its rows those of the table that the rule was written for, which may have other places for
    // the columns. Null: that is the table itself.
    AttrMap *places;
    TupleTableSlot *written_for;
    VirtualColumns virtual_columns; // those that the SQL reads, in the places of that table
    List *withheld;                 // the numbers of the columns that are null in $1 and $2
    Value unnamed_secrets;          // the hidden columns that the SQL does not name
};

// The columns of a query's result that an event shows. SELECT * does not name a secret, so it does not publish one.
ColumnList shown_columns(const Queries &queries, TupleDesc result);

// Compiles in the current memory context; null if the rule has no such SQL. Raises the server's own error if the SQL
// does not fit the row type of the table that the rule was written for.
Queries *compile_queries(const Rule &rule, Relation table);

// What the queries say about one change.
struct Answers {
    text *variant;            // null: none
    StringInfoData members;   // `,"name":value` for each enrichment
    text *data;               // a JSON object; null: the rule has no data_query
    text *previous;           // the same for previous_query; {} if that has nothing to tell
    const ListMembers *lists; // null: the rule has none
    Answers *of_arrival;      // for a moved row's new tenant; null: these will do
};

// Returns false if data_query found no row: there is nothing to tell about. The caller has entered the rule's
// context (rule_context.hpp). The batch may be null.
bool answer(Queries *queries, const Change &change, QueryBatch *batch, Answers *answers);

} // namespace outbox::capture
