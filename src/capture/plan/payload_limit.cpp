// A payload is written, then measured. But one of values that fill hundreds of megabytes is not written only to learn
// how large it is, and may be larger than any value can be: up to six bytes of JSON stand for one byte of text. Of such
// values the server tells the size before they are fetched.
#include "capture/plan/payload_limit.hpp"

#include "capture/plan/omitted_values.hpp"
#include "capture/plan/payload.hpp"
#include "capture/plan/queries.hpp"
#include "pg/attempt.hpp"
#include "pg/jsonb_size.hpp"
#include "pg/settings.hpp"

extern "C" {
#include "access/detoast.h"
#include "access/htup_details.h"
}

namespace outbox::capture {

namespace {

// From here on values are looked at before they are written. Less than that fits into a value, however it is written.
constexpr std::size_t giant_size = std::size_t{128} * 1024 * 1024;

// Without fetching what is stored outside of the row. Values of fixed size and short ones do not matter.
std::size_t stored_size(const Column &column, const Row &row)
{
    if (column.length != -1 || row.is_null(column) || is_masked(column.format))
        return 0;
    const auto *value = reinterpret_cast<const varlena *>(DatumGetPointer(row.value(column)));
    return VARATT_IS_SHORT(value) && !VARATT_IS_EXTERNAL(value) ? 0
                                                                : toast_raw_datum_size(row.value(column)) - VARHDRSZ;
}

std::size_t stored_size(const ColumnList &columns, const Row &row)
{
    std::size_t size = 0;
    for (int i = 0; i < columns.count; i++)
        size += stored_size(columns.columns[i], row);
    return size;
}

// What lies on a page is small, however well it is compressed. Giants are stored outside of the row.
bool is_small(TupleTableSlot *row)
{
    return row == nullptr ||
           (TTS_IS_BUFFERTUPLE(row) && !HeapTupleHasExternal(ExecFetchSlotHeapTuple(row, false, nullptr)));
}

// Of what the payload will be made of; 0: it is small.
std::size_t stored_size(const CapturePlan &plan, const Change &change, const Answers *answers)
{
    if (likely(answers == nullptr && is_small(change.new_row) && is_small(change.old_row)))
        return 0;
    if (answers != nullptr && answers->data != nullptr)
        return VARSIZE_ANY(answers->data) + (answers->previous != nullptr ? VARSIZE_ANY(answers->previous) : 0);
    std::size_t size = stored_size({.count = plan.column_count, .columns = plan.columns}, change.row);
    if (answers != nullptr)
        size += answers->members.len + (answers->lists != nullptr ? answers->lists->size : 0);
    if (answers != nullptr && answers->previous != nullptr)
        return size + VARSIZE_ANY(answers->previous);
    for (int i = 0; i < change.changed_count; i++)
        size += stored_size(plan.columns[change.changed[i]], change.before);
    return size;
}

// Null: it does not fit into a value.
text *try_giant(CapturePlan *plan, const Change &change, const Answers *answers)
{
    text *json = nullptr;
    ErrorData *error = pg::attempt([&] { json = write_payload(plan, change, answers); });
    // A buffer that cannot grow further says the one, a single value whose text is too long the other.
    if (error != nullptr && error->sqlerrcode != ERRCODE_PROGRAM_LIMIT_EXCEEDED &&
        error->sqlerrcode != ERRCODE_INTERNAL_ERROR)
        ReThrowError(error);
    return json;
}

// A copy of the row's nulls, which the caller may change.
bool *own_nulls(const CapturePlan &plan, Row *row)
{
    auto *nulls = static_cast<bool *>(palloc(plan.attributes));
    std::copy_n(row->nulls, plan.attributes, nulls);
    row->nulls = nulls;
    return nulls;
}

// Writes null for the largest stored values, until the rest is no giant, and adds their names to the omissions.
text *write_without_giants(CapturePlan *plan, Change change, const Answers *answers, Omissions *omissions)
{
    bool *const nulls[] = {own_nulls(*plan, &change.row), own_nulls(*plan, &change.before)};
    while (stored_size(*plan, change, answers) >= giant_size) {
        std::tuple<std::size_t, bool, const Column *> largest{};
        for (const Column &column : std::span(plan->columns, plan->column_count))
            largest = std::max(largest, {stored_size(column, change.row), false, &column});
        for (const int place : std::span(change.changed, change.changed_count))
            largest =
                std::max(largest, {stored_size(plan->columns[place], change.before), true, &plan->columns[place]});
        const auto [size, is_old, column] = largest;
        if (size == 0 || plan->tells_of_another)
            break;
        nulls[is_old][column->index] = true;
        List **keys = is_old ? &omissions->previous : &omissions->data;
        *keys = lappend(*keys, const_cast<char *>(column->key));
    }
    return try_giant(plan, change, answers);
}

void refuse_oversized(const CapturePlan &plan, const ListMembers *lists, Relation table, std::size_t size)
{
    if (lists != nullptr && lists->too_large != nullptr && size <= payload_limit(plan))
        ereport(
            ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
            errmsg("list \"%s\" of table \"%s\" is too large", lists->too_large->name, RelationGetRelationName(table)),
            errdetail("A list may have %d items.", max_list_items),
            errhint("Track the list's table with a rule of its own, or set \"on_oversize\" to \"truncate\"."));
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
            errmsg("event of table \"%s\" is too large", RelationGetRelationName(table)),
            errdetail("Its payload has %zu bytes; %zu are allowed.", size, payload_limit(plan)),
            errhint("Exclude large columns, raise the rule's \"max_event_size\", or set its \"on_oversize\" to "
                    "\"truncate\"."));
}

// `whole` is the payload, if it has been written.
Payload truncate(CapturePlan *plan, const Change &change, const Answers *answers, Relation table, const text *whole,
                 std::size_t size)
{
    const std::size_t limit = payload_limit(*plan);
    const ListMembers *lists = answers != nullptr ? answers->lists : nullptr;
    if (!plan->truncate_oversize)
        refuse_oversized(*plan, lists, table, size);
    text *json = nullptr;
    if (stored_size(plan->identity, change.row) <= limit) {
        Omissions omissions{.data = lists != nullptr ? list_copy(lists->omitted) : NIL};
        if (whole == nullptr)
            whole = write_without_giants(plan, change, answers, &omissions);
        if (whole != nullptr)
            json = without_largest_values(whole, plan->identity, omissions, size, limit);
        if (json == nullptr)
            json = truncated_payload(plan->identity, change.row, size);
    }
    if (json == nullptr || VARSIZE_ANY_EXHDR(json) > limit)
        json = truncated_payload({}, change.row, size);
    return {.json = json, .truncated = true};
}

} // namespace

std::size_t payload_limit(const CapturePlan &plan)
{
    return plan.max_payload_size > 0 ? static_cast<std::size_t>(plan.max_payload_size)
                                     : static_cast<std::size_t>(pg::settings::max_event_size) * 1024;
}

Payload limited_payload(CapturePlan *plan, const Change &change, const Answers *answers, Relation table)
{
    if (answers != nullptr && answers->lists != nullptr && answers->lists->too_large != nullptr)
        return truncate(plan, change, answers, table, nullptr, answers->lists->size + answers->lists->omitted_size);
    const std::size_t limit = payload_limit(*plan);
    const std::size_t stored = stored_size(*plan, change, answers);
    text *json = nullptr;
    if (likely(stored < giant_size))
        json = write_payload(plan, change, answers);
    else if (stored / pg::densest_text <= limit)
        json = try_giant(plan, change, answers);
    if (unlikely(json == nullptr))
        return truncate(plan, change, answers, table, nullptr, stored);
    const std::size_t size = VARSIZE_ANY_EXHDR(json);
    return likely(size <= limit) ? Payload{.json = json} : truncate(plan, change, answers, table, json, size);
}

} // namespace outbox::capture
