// SQL that compares a table's key exactly as its unique index does: with the index's operators and collations. Any
// other comparison could treat two keys as equal, or skip one. Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <span>

extern "C" {
#include "access/stratnum.h"
#include "utils/rel.h"
}

namespace outbox::capture {

class KeyOrder {
  public:
    using Values = std::span<const char *const>; // an SQL expression for each key column

    // Raises invalid_table_definition if the table has no key.
    explicit KeyOrder(Relation table);

    // The key columns. `prefix` is empty, or an alias and a dot.
    Values columns(const char *prefix = "") const;
    // Changes whenever the order does.
    const char *describe() const;

    // For ORDER BY: BTLessStrategyNumber is ascending.
    const char *sort_list(Values key, StrategyNumber strategy) const;
    const char *equal(Values left, Values right) const;
    const char *greater(Values left, Values right) const { return compare(left, right, 0, BTGreaterStrategyNumber); }
    const char *less_or_equal(Values left, Values right) const
    {
        return compare(left, right, 0, BTLessEqualStrategyNumber);
    }

  private:
    struct Column {
        Form_pg_attribute attribute;
        Oid family;
        Oid type; // that the family's operators take
        Oid collation;
    };

    const char *operand(int column, const char *value) const;
    const char *operator_of(int column, StrategyNumber strategy) const;
    const char *compare_rows(Values left, Values right, int first, int end, StrategyNumber strategy) const;
    const char *compare(Values left, Values right, int first, StrategyNumber strategy) const;

    int count_ = 0;
    std::array<Column, INDEX_MAX_KEYS> columns_{};
};

// item(0), item(1) and so on.
template <typename F>
const char *comma_list(int count, F &&item)
{
    const char *list = "";
    for (int i = 0; i < count; i++)
        list = psprintf("%s%s%s", list, i > 0 ? ", " : "", item(i));
    return list;
}

} // namespace outbox::capture
