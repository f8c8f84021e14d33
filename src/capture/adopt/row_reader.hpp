// Reads the rows of an adopted table. It holds a ColumnMap as column numbers and types, and points to nothing, so a
// copy stays usable when a cache is invalidated. Server regime.
#pragma once

#include "capture/adopt/column_map.hpp"
#include "capture/rule/virtual_columns.hpp"

namespace outbox::capture {

class RowReader {
  public:
    RowReader() = default;
    // The map must have passed ColumnMap::check() for these columns.
    RowReader(const ColumnMap &map, TupleDesc columns);
    // Checks the trigger's map, once per backend until the table changes.
    static RowReader of_trigger(const Trigger &trigger, Relation table);

    bool keeps_rows() const { return keeps_rows_; }
    bool deduplicates() const { return deduplicates_; }
    bool has(ColumnMap::Field field) const { return numbers_[field] != InvalidAttrNumber; }

    // A trigger's row lacks these. They are compiled in the current memory context.
    bool has_virtual_columns() const { return has_virtual_columns_; }
    VirtualColumns virtual_columns(Relation table, Oid adopted) const;

    // The event may point into the row.
    log::NewEvent event_of(HeapTuple row, TupleDesc columns) const;
    // Nothing if the column is not mapped, or is null. A timestamp without a zone is UTC.
    std::optional<TimestampTz> time_of(ColumnMap::Field field, HeapTuple row, TupleDesc columns) const;
    // The row with its markers set. `processed_status` is needed only with a status column.
    HeapTuple marked(HeapTuple row, TupleDesc columns, const char *processed_status) const;

  private:
    std::optional<Datum> value_of(int field, HeapTuple row, TupleDesc columns) const;
    text *text_of(int field, HeapTuple row, TupleDesc columns) const;

    std::array<AttrNumber, ColumnMap::field_count> numbers_{};
    std::array<Oid, ColumnMap::field_count> types_{}; // of a domain, its base type
    bool keeps_rows_ = true;
    bool deduplicates_ = true;
    bool has_virtual_columns_ = false;
};

} // namespace outbox::capture
