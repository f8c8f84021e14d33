// The columns that identify an entity. A row of a list may spell a key differently from the row that it refers to, as
// 1.0 and 1.00 or two citext values do. Equal keys nevertheless get the same identity. Server regime.
#pragma once

#include "capture/json/columns.hpp"
#include "capture/rule/rule.hpp"

namespace outbox::capture {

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

// Converts between such types. Returns false if the value is out of range, and so equals no value of the other type.
bool convert_key(Datum *value, Oid from, Oid to);

} // namespace outbox::capture
