// The columns of an event, found by their names wherever it is written or read: a newer library may meet an older
// catalog, until ALTER EXTENSION UPDATE. A column that the catalog does not have is not written, and reads as null.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "access/tupdesc.h"
}

namespace outbox::log {

enum class Column {
    id,
    xid,
    slice,
    event_id,
    event_type,
    entity_type,
    entity_id,
    ordering_key,
    payload,
    workspace_id,
    project_id,
    initiator_id,
    initiator_type,
    schema_version,
    headers,
    created_at,
};
constexpr int column_count = static_cast<int>(Column::created_at) + 1;

class EventColumns {
  public:
    // rows: of outbox.event, one of its slices, outbox.parked, or a query that selects all columns of one of them.
    static EventColumns of(TupleDesc rows);

    // The column's place in a row, from 0; -1: it has none.
    int place(Column column) const { return places_[static_cast<int>(column)]; }
    // One of these columns is at that place.
    bool has(int place) const { return std::find(places_, places_ + column_count, place) != places_ + column_count; }

  private:
    std::int16_t places_[column_count];
};

} // namespace outbox::log
