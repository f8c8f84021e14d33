// pg_stats.avg_width is the stored width: 18 bytes for any value that is out of line, and little for one that
// compresses well. So this takes a sample of its own. The header of a value has its full size, and no value is fetched
// from TOAST.
#include "capture/advice/size_advice.hpp"

#include "capture/rule/inheritance.hpp"

extern "C" {
#include "access/detoast.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/tableam.h"
#include "catalog/pg_am.h"
#include "storage/bufmgr.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

constexpr int large_column_kilobytes = 32;
constexpr BlockNumber most_sampled_pages = 16; // writers wait for outbox.track()

struct SampledHeap {
    Oid table;
    BlockNumber pages;
};

// The table itself, or its largest partition.
SampledHeap largest_heap(Oid table)
{
    SampledHeap largest{};
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation member = relation_open(lfirst_oid(cell), AccessShareLock);
        if (member->rd_rel->relkind == RELKIND_RELATION && member->rd_rel->relam == HEAP_TABLE_AM_OID)
            if (const BlockNumber pages = RelationGetNumberOfBlocks(member); pages > largest.pages)
                largest = {RelationGetRelid(member), pages};
        relation_close(member, AccessShareLock);
    }
    return largest;
}

struct SizeSample {
    std::uint64_t rows;
    std::uint64_t *bytes; // the sum for each column

    void add(TupleTableSlot *row)
    {
        rows++;
        slot_getallattrs(row);
        for (int i = 0; i < row->tts_tupleDescriptor->natts; i++)
            if (!row->tts_isnull[i] && TupleDescAttr(row->tts_tupleDescriptor, i)->attlen == -1)
                bytes[i] += toast_raw_datum_size(row->tts_values[i]);
    }

    int average_kilobytes(int column) const { return rows > 0 ? static_cast<int>(bytes[column] / rows / 1024) : 0; }
};

// A query would run the functions of the table's indexes and statistics while it is planned.
SizeSample sample_sizes(Relation heap, BlockNumber pages)
{
    SizeSample sample{
        .bytes = static_cast<std::uint64_t *>(palloc0(sizeof(std::uint64_t) * RelationGetNumberOfAttributes(heap)))};
    TupleTableSlot *row = table_slot_create(heap, nullptr);
    for (std::uint64_t page = 0; page < pages; page += pages / most_sampled_pages + 1)
        for (int offset = FirstOffsetNumber; offset <= MaxHeapTuplesPerPage; offset++) {
            ItemPointerData place;
            ItemPointerSet(&place, page, offset);
            if (table_tuple_fetch_row_version(heap, &place, GetActiveSnapshot(), row))
                sample.add(row);
        }
    ExecDropSingleTupleTableSlot(row);
    return sample;
}

bool may_read_column(Oid table, const char *column)
{
    return pg_class_aclcheck(table, GetUserId(), ACL_SELECT) == ACLCHECK_OK ||
           pg_attribute_aclcheck(table, get_attnum(table, column), GetUserId(), ACL_SELECT) == ACLCHECK_OK;
}

} // namespace

void advise_on_large_columns(const Rule &rule)
{
    if (rule.columns.count > 0 || check_enable_rls(rule.table, InvalidOid, true) == RLS_ENABLED)
        return;
    const SampledHeap largest = largest_heap(rule.table);
    if (largest.pages == 0)
        return;
    Relation heap = relation_open(largest.table, AccessShareLock);
    const SizeSample sample = sample_sizes(heap, largest.pages);
    for (int i = 0; i < RelationGetNumberOfAttributes(heap); i++) {
        if (sample.average_kilobytes(i) < large_column_kilobytes ||
            !rule.publishes(TupleDescAttr(RelationGetDescr(heap), i)))
            continue;
        const char *column = pstrdup(NameStr(TupleDescAttr(RelationGetDescr(heap), i)->attname));
        if (may_read_column(rule.table, column))
            ereport(NOTICE,
                    errmsg("column \"%s\" of table \"%s\" holds about %d kB per row", column, get_rel_name(rule.table),
                           sample.average_kilobytes(i)),
                    errdetail("Each event of a row includes the value, even if it has not changed."),
                    errhint("If consumers do not need it, add it to \"exclude\" with outbox.alter_rule()."));
    }
    relation_close(heap, AccessShareLock);
}

} // namespace outbox::capture
