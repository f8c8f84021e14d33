// Finds the rows of one table or partition by an entity's key, without the executor, whose start would cost several
// times as much as the index scan. It checks neither privileges nor row security. Server regime.
#pragma once

#include "capture/json/columns.hpp"
#include "capture/rule/condition.hpp"
#include "capture/rule/rule.hpp"

extern "C" {
#include "access/genam.h"
#include "access/skey.h"
#include "access/tableam.h"
}

namespace outbox::capture {

// The columns that identify an entity. A row of a list may spell a key differently from the row that it refers to, as
// 1.0 and 1.00 or two citext values do. Equal keys nevertheless get the same identity.

// A value for each key column, in the types of the entity's own table.
using KeyValues = std::array<Datum, INDEX_MAX_KEYS>;

inline Row row_of_key(const KeyValues &values)
{
    static constexpr std::array<bool, INDEX_MAX_KEYS> no_nulls{};
    return {.values = values.data(), .nulls = no_nulls.data()};
}

struct KeyColumn {
    enum class Spelling : std::uint8_t { unique, numeric, hashed };

    Oid type; // of a domain, its base type
    Oid collation;
    Spelling spelling;
    FmgrInfo equal; // only if the rule has lists
    FmgrInfo hash;  // only for Spelling::hashed
};

struct EntityKey {
    std::span<KeyColumn> columns;
    ColumnList formats; // of the identity's parts, numbered from 0
};

// Raises feature_not_supported if the rule has lists, and the type of a key column cannot be looked up.
EntityKey compile_entity_key(const Rule &rule, TupleDesc table);

// The event's entity_id, unless a column has several spellings.
text *identity_of(const EntityKey &key, const KeyValues &values);

// Whether a column of one type can refer to a column of the other. Both are base types.
bool are_comparable_keys(Oid type, Oid other);

class KeyedTable {
  public:
    // `names` are the table's columns that hold the key. A scan may skip rows that do not meet the condition.
    // The key and the condition must outlive this object.
    KeyedTable(Relation table, const EntityKey &key, const Value &names, const Condition *condition);

    Oid oid() const { return table_; }
    bool has_index() const { return OidIsValid(index_); }

    // Returns false if the row refers to no entity, as with a null.
    bool read_key(TupleTableSlot *row, KeyValues *key) const;

    // Calls visit(row) for the rows with this key that the active snapshot sees, until it returns false. The caller has
    // locked the table.
    template <typename F>
    void for_each_row(const KeyValues &key, F &&visit) const
    {
        Scan scan = begin_scan(key);
        while (next_row(scan, key) && visit(scan.row)) {
        }
        end_scan(scan);
    }

  private:
    struct Part {
        AttrNumber number;
        Oid type;
    };
    struct SearchKey {
        ScanKeyData key;
        int part; // whose value begin_scan() makes the argument; -1: the condition has fixed it
    };
    struct Scan {
        Relation table;
        TupleTableSlot *row;
        IndexScanDesc by_index; // with both null, no row can match
        TableScanDesc sequential;
    };

    int part_of(Relation index, int position) const;
    void consider_index(Relation index, const Condition *condition);
    Scan begin_scan(const KeyValues &key) const;
    bool has_key(TupleTableSlot *row, const KeyValues &key) const;
    bool next_row(const Scan &scan, const KeyValues &key) const;
    static void end_scan(const Scan &scan);

    Oid table_;
    std::span<KeyColumn> key_;
    std::span<Part> parts_;
    Oid index_ = InvalidOid;
    std::span<SearchKey> scan_keys_;
};

} // namespace outbox::capture
