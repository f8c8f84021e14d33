#include "capture/queue/change_queue.hpp"

#include "capture/lists/entity_plan.hpp"

extern "C" {
#include "access/table.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"
}

namespace outbox::capture {

namespace {

struct Source {
    Oid table;
    CapturePlan *plan; // null: the table was dropped while its changes were postponed
    bool is_postponed;
};

bool is_in_trigger()
{
    return !is_between_statements && DatumGetInt32(DirectFunctionCall1(pg_trigger_depth, Datum{0})) > 0;
}

// A statement keeps its tables open until its triggers have fired. DDL on the rule's own table does too, but the queued
// rows would not survive it.
bool is_being_changed(const EntityPlan &entity, Oid own_table)
{
    ListCell *cell = nullptr;
    foreach (cell, entity.tables) {
        Relation table = table_open(lfirst_oid(cell), NoLock);
        const bool is_open = table->rd_refcnt > 1 && !(lfirst_oid(cell) == own_table &&
                                                       CheckRelationLockedByMe(table, AccessExclusiveLock, false));
        table_close(table, NoLock);
        if (is_open)
            return true;
    }
    return false;
}

std::span<Oid> column_types(const CapturePlan &plan)
{
    const auto types = pg::make_array<Oid>(plan.entity->columns->natts);
    for (std::size_t i = 0; i < types.size(); i++)
        types[i] = TupleDescAttr(plan.entity->columns, i)->atttypid;
    return types;
}

// Postponed rows outlive DDL, so the types of their columns go before them, in a record without a sign.
void push_column_types(Spool *postponed, const Source &source)
{
    const std::span<Oid> types = column_types(*source.plan);
    StringInfoData record;
    initStringInfo(&record);
    encode_change(&record, {.table = source.table,
                            .identity = "",
                            .content = {reinterpret_cast<const char *>(types.data()), types.size_bytes()}});
    postponed->push(record.data, record.len);
}

// Rows can still be read after a column is added or dropped. A dropped column has no type.
void check_column_types(const Source &source, std::string_view content)
{
    const std::span before(reinterpret_cast<const Oid *>(pg::copy_of(content).data()), content.size() / sizeof(Oid));
    const std::span<Oid> now = column_types(*source.plan);
    if (now.size() < before.size() || !std::ranges::equal(before, now.first(before.size()),
                                                          [](Oid was, Oid is) { return was == is || !OidIsValid(is); }))
        raise_rule_was_replaced(source.table);
}

// Once some changes are postponed, later ones follow them, because they may be of the same entity.
Source find_source(Oid oid, Spool *postponed)
{
    Relation table = try_table_open(oid, AccessShareLock);
    if (table == nullptr)
        return {.table = oid};
    Source source{.table = oid, .plan = require_coalescing_plan(table)};
    table_close(table, NoLock);
    source.is_postponed = source.plan->has_lists && is_in_trigger() &&
                          (postponed->count() > 0 || is_being_changed(*source.plan->entity, oid));
    if (source.is_postponed)
        push_column_types(postponed, source);
    return source;
}

void take_all(Spool *spool, Spool *postponed, RecordSort *taken)
{
    pg::Vector<Source> sources;
    for (std::int64_t left = spool->count(); left > 0; left--) {
        CHECK_FOR_INTERRUPTS();
        const std::span<char> record = spool->pop();
        const EntityChange change = decode_change({record.data(), record.size()});
        const Source *source = std::ranges::find(sources, change.table, &Source::table);
        if (source == sources.end())
            source = sources.push_back(find_source(change.table, postponed));
        if (source->is_postponed)
            postponed->push(record.data(), static_cast<int>(record.size()));
        else if (source->plan != nullptr && change.sign == 0)
            check_column_types(*source, change.content);
        else if (source->plan != nullptr)
            taken->add({record.data(), record.size()});
        pfree(record.data());
    }
}

} // namespace

bool ChangeQueue::has_work() const
{
    return fresh.count() > 0 || (postponed.count() > 0 && !is_in_trigger());
}

RecordSort ChangeQueue::take()
{
    RecordSort taken;
    if (postponed.count() > 0 && !is_in_trigger())
        take_all(&postponed, &postponed, &taken);
    take_all(&fresh, &postponed, &taken);
    taken.sort();
    return taken;
}

} // namespace outbox::capture
