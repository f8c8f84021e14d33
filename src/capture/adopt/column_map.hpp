// Which column of an adopted outbox table holds which field of the event. The map is stored in the arguments of the
// table's triggers, as field=column. Server regime.
#pragma once

#include "log/write/append.hpp"

extern "C" {
#include "datatype/timestamp.h"
#include "utils/rel.h"
}

namespace outbox::capture {

// The first runs AFTER INSERT, so that only rows that pass the constraints become events. The second runs BEFORE.
inline constexpr const char *adopt_trigger_name = "!outbox_adopt";
inline constexpr const char *mark_trigger_name = "~outbox_adopt_mark";

struct ColumnMap {
    enum Field : std::uint8_t {
        event_id,
        event_type,
        payload,
        created_at,
        processed_at,
        processed,
        status,
        headers,
        entity_type,
        entity_id,
        ordering_key,
        workspace_id,
        project_id,
        initiator_id,
        initiator_type,
        schema_version,
        deliver_at,
        transaction_id,
        field_count
    };
    std::array<const char *, field_count> columns{}; // null: the table has none
    bool keep_rows = true;
    bool deduplicate = true;
    const char *processed_status = nullptr;

    // These say whether a row has been sent.
    static constexpr Field markers[] = {processed_at, processed, status};
    bool has_marker() const
    {
        return std::ranges::any_of(markers, [&](Field field) { return columns[field] != nullptr; });
    }

    // By the usual column names.
    static ColumnMap guess(TupleDesc table);
    static ColumnMap of_trigger(const Trigger &trigger);
    static const char *name_of(int field);

    // Raises invalid_parameter_value for an unknown field.
    void set(const char *field, const char *column);
    // Raises an error for a missing column, an unsuitable type, or a field that the options rule out.
    void check(TupleDesc table) const;
    const char *trigger_arguments() const;

    // The fields as text, with null for an SQL null. The event shares them.
    using Texts = std::array<text *, field_count>;
    static log::NewEvent event_of(const Texts &texts, bool payload_is_json);
    // By event_of(), which reads neither the times nor the markers.
    static bool is_read_as_text(int field);
    bool payload_is_json(TupleDesc table) const;
    // Warns of a column that looks like a schedule, unless deliver_at is mapped.
    void warn_of_unmapped_schedule(TupleDesc table) const;
    Oid type_of(Field field, TupleDesc table) const;
};

} // namespace outbox::capture
