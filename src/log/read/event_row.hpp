// A row of the log, from the executor's slot to an EventView (server regime).
#pragma once

#include "log/event.hpp"
#include "log/event_columns.hpp"

extern "C" {
#include "access/transam.h"
#include "executor/tuptable.h"
}

namespace outbox::log {

class EventRow {
  public:
    // columns: of the slot's row type. Both must outlive this.
    EventRow(const EventColumns &columns, TupleTableSlot *slot);

    EventId id() const;
    FullTransactionId xid() const;

    // Bytes of payload, known before it is fetched.
    std::size_t payload_size() const;

    // Fetch and convert the row. What the view points to lies in the slot or in CurrentMemoryContext.
    // The head has the fields that decide who gets the event: id, the three types, the two keys and workspace_id.
    EventView head() const;
    void complete(EventView &event) const;

  private:
    Datum value(Column column) const;
    bool is_null(Column column) const;
    std::string_view text_of(Column column) const;
    std::optional<std::string_view> optional_text_of(Column column) const;
    std::string_view event_id() const;
    std::optional<std::string_view> headers() const;

    const EventColumns &columns_;
    TupleTableSlot *slot_;
};

} // namespace outbox::log
