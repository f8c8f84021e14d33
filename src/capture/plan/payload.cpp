#include "capture/plan/payload.hpp"

#include "capture/plan/diff.hpp"
#include "capture/plan/queries.hpp"

extern "C" {
#include "utils/builtins.h"
}

namespace outbox::capture {

namespace {

// Buffers start with the size of the largest payload so far, so that they rarely grow; a giant is soon forgotten.
constexpr int largest_first_size = 32 * 1024;

template <std::size_t Size>
void write_literal(StringInfo out, const char (&literal)[Size])
{
    append_bytes(out, literal, Size - 1);
}

void append_text(StringInfo out, const text *json)
{
    append_bytes(out, VARDATA_ANY(json), static_cast<int>(VARSIZE_ANY_EXHDR(json)));
}

// Each member starts with a comma, which the first of an object leaves out.
void append_members(StringInfo out, const StringInfoData &members)
{
    const int comma = out->data[out->len - 1] == '{' ? 1 : 0;
    if (members.len > 0)
        append_bytes(out, members.data + comma, members.len - comma);
}

void write_data(StringInfo out, const CapturePlan &plan, const Change &change, const Answers *answers)
{
    if (answers != nullptr && answers->data != nullptr)
        return append_text(out, answers->data);
    write_literal(out, "{");
    for (int i = 0; i < plan.column_count; i++)
        write_member(out, plan.columns[i], change.row, i == 0);
    if (answers != nullptr && answers->lists != nullptr)
        append_members(out, answers->lists->data);
    if (answers != nullptr)
        append_members(out, answers->members);
    write_literal(out, "}");
}

void write_previous(StringInfo out, const CapturePlan &plan, const Change &change, const Answers *answers)
{
    if (answers != nullptr && answers->previous != nullptr)
        return append_text(out, answers->previous);
    write_literal(out, "{");
    // The old values of this row say nothing about the one that data_query has put in its place.
    if (answers == nullptr || answers->data == nullptr)
        for (int i = 0; i < change.changed_count; i++)
            write_member(out, plan.columns[change.changed[i]], change.before, i == 0);
    if (answers != nullptr && answers->lists != nullptr)
        append_members(out, answers->lists->previous);
    write_literal(out, "}");
}

// An empty array says that none has changed, so the member is left out unless both rows are known.
void write_excluded_changes(StringInfo out, const CapturePlan &plan, const Change &change)
{
    if (change.old_row == nullptr || change.new_row == nullptr || change.before_is_rebuilt)
        return;
    write_literal(out, ",\"excluded_changes\":[");
    const int start = out->len;
    for (const Column &column : std::span(plan.watched_excluded.columns, plan.watched_excluded.count)) {
        if (!value_changed(column, change.before, change.row))
            continue;
        // The key is `,"name":`.
        const int comma = out->len == start ? 1 : 0;
        append_bytes(out, column.key + comma, column.key_size - comma - 1);
    }
    write_literal(out, "]");
}

} // namespace

text *write_payload(CapturePlan *plan, const Change &change, const Answers *answers)
{
    StringInfoData out;
    start_text(&out, plan->payload_size);
    write_literal(&out, "{\"data\":");
    write_data(&out, *plan, change, answers);
    write_literal(&out, ",\"previous_attributes\":");
    write_previous(&out, *plan, change, answers);
    if (plan->names_excluded_changes)
        write_excluded_changes(&out, *plan, change);
    write_literal(&out, "}");

    plan->payload_size = std::max(plan->payload_size, std::min(out.len + 1, largest_first_size));
    return finish_text(&out);
}

text *identity_payload(const ColumnList &identity, const Row &row)
{
    StringInfoData out;
    start_text(&out, 0);
    write_literal(&out, "{\"data\":");
    write_object(&out, identity, row);
    write_literal(&out, ",\"previous_attributes\":{}}");
    return finish_text(&out);
}

text *truncated_payload(const ColumnList &identity, const Row &row, std::size_t size)
{
    StringInfoData out;
    start_text(&out, 0);
    write_literal(&out, "{\"data\":");
    write_object(&out, identity, row);
    appendStringInfo(&out, ",\"previous_attributes\":{},\"truncated\":true,\"size\":%zu}", size);
    return finish_text(&out);
}

text *empty_payload()
{
    return cstring_to_text("{\"data\":{},\"previous_attributes\":{}}");
}

} // namespace outbox::capture
