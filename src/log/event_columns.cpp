#include "log/event_columns.hpp"

extern "C" {
#include "executor/spi.h"
}

namespace outbox::log {

namespace {

constexpr const char *names[column_count] = {
    "id",           "xid",        "slice",        "event_id",   "event_type",   "entity_type",    "entity_id",
    "ordering_key", "payload",    "workspace_id", "project_id", "initiator_id", "initiator_type", "schema_version",
    "headers",      "created_at",
};

} // namespace

EventColumns EventColumns::of(TupleDesc rows)
{
    EventColumns columns;
    for (int i = 0; i < column_count; i++) {
        // Each read of the log asks, and has the columns in this order.
        const bool is_in_order = i < rows->natts && strcmp(NameStr(TupleDescAttr(rows, i)->attname), names[i]) == 0;
        const int number = is_in_order ? i + 1 : SPI_fnumber(rows, names[i]); // below 1: there is none
        columns.places_[i] = static_cast<std::int16_t>(std::max(number, 0) - 1);
    }
    return columns;
}

} // namespace outbox::log
