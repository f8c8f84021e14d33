#include "capture/write/own_schedule.hpp"

#include "log/write/insert.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"

#include <span>

extern "C" {
#include "access/genam.h"
#include "access/heapam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/trigger.h"
#include "common/hashfn.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

constexpr long most_version_notes = 100'000; // about 5 MB
constexpr AttrNumber scheduled_key_column = 1;

struct VersionNote {
    std::uint32_t key_hash;
    TransactionId written_by;
    Oid file; // a rewrite of the table moves the rows
    ItemPointerData place;
    bool is_cancelled;
};

// They are freed with their transaction.
HTAB *version_notes;
FullTransactionId version_notes_of;

bool has_version_notes()
{
    return version_notes != nullptr && FullTransactionIdEquals(version_notes_of, GetTopFullTransactionIdIfAny());
}

VersionNote *version_note(const text *key, HASHACTION action)
{
    const std::uint32_t hash =
        hash_bytes(reinterpret_cast<const unsigned char *>(VARDATA_ANY(key)), static_cast<int>(VARSIZE_ANY_EXHDR(key)));
    return static_cast<VersionNote *>(hash_search(version_notes, &hash, action, nullptr));
}

// Only the executor serves a column, constraint or trigger that someone has added, as pg_repack does.
bool is_as_installed(Relation table, int columns)
{
    constexpr int own_triggers = 2; // note_scheduled and skip_replicated_row
    const TupleConstr *constraints = RelationGetDescr(table)->constr;
    return table->rd_tableam == GetHeapamTableAmRoutine() && RelationGetNumberOfAttributes(table) == columns &&
           (constraints == nullptr || constraints->num_check == 0) && table->trigdesc != nullptr &&
           table->trigdesc->numtriggers == own_triggers &&
           std::ranges::none_of(std::span(table->trigdesc->triggers, own_triggers),
                                [](const Trigger &each) { return each.tgenabled == TRIGGER_DISABLED; });
}

// Such a statement may have written versions for which the trigger has yet to fire.
bool is_used_by_open_statement(Relation table)
{
    return table->rd_refcnt > 1;
}

// Returns a copy. The note may be of another key with the same hash, or from before a TRUNCATE.
HeapTuple fetch_noted(Relation table, const VersionNote &note, const text *key, Snapshot snapshot)
{
    HeapTupleData stored{.t_self = note.place};
    Buffer buffer = InvalidBuffer;
    if (note.file != table->rd_rel->relfilenode ||
        ItemPointerGetBlockNumber(&stored.t_self) >= RelationGetNumberOfBlocks(table) ||
        !heap_fetch(table, snapshot, &stored, &buffer, false))
        return nullptr;
    HeapTuple row = heap_copytuple(&stored);
    ReleaseBuffer(buffer);
    bool is_null = false;
    const Datum stored_key = heap_getattr(row, scheduled_key_column, RelationGetDescr(table), &is_null);
    const bool is_noted = HeapTupleHeaderGetRawXmin(row->t_data) == note.written_by &&
                          std::strcmp(TextDatumGetCString(stored_key), text_to_cstring(key)) == 0;
    return is_noted ? row : nullptr;
}

void index_own_version(Relation table, HeapTuple row, const text *key)
{
    TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
    ExecStoreHeapTuple(row, slot, false);
    List *indexes = RelationGetIndexList(table);
    ListCell *cell = nullptr;
    foreach (cell, indexes) {
        Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);
        IndexInfo *info = BuildIndexInfo(index);
        Datum value = PointerGetDatum(key);
        if (bool is_null = false; index->rd_index->indisprimary && info->ii_NumIndexAttrs == 1)
            index_insert(index, &value, &is_null, &row->t_self, table, UNIQUE_CHECK_NO, false, info);
        else if (info->ii_ReadyForInserts)
            log::insert_into_index(table, index, info, slot);
        index_close(index, NoLock);
    }
    ExecDropSingleTupleTableSlot(slot);
}

} // namespace

void note_own_version(Relation table, const text *key, HeapTuple row)
{
    if (has_version_notes() && hash_get_num_entries(version_notes) >= most_version_notes)
        hash_destroy(std::exchange(version_notes, nullptr));
    if (!has_version_notes()) {
        const HASHCTL layout{
            .keysize = sizeof(std::uint32_t), .entrysize = sizeof(VersionNote), .hcxt = TopTransactionContext};
        version_notes = hash_create("outbox scheduled keys", 1, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
        version_notes_of = GetTopFullTransactionId();
    }
    VersionNote &note = *version_note(key, HASH_ENTER);
    note = {note.key_hash, HeapTupleHeaderGetRawXmin(row->t_data), table->rd_rel->relfilenode, row->t_self, false};
}

// A rollback to a savepoint may have undone the version, or only its cancellation.
std::optional<OwnVersion> find_own_version(const text *key, int columns)
{
    const VersionNote *note = has_version_notes() ? version_note(key, HASH_FIND) : nullptr;
    if (note == nullptr || !TransactionIdIsCurrentTransactionId(note->written_by))
        return std::nullopt;
    OwnVersion version{table_open(pg::table_oid("scheduled_event"), RowExclusiveLock), key, nullptr};
    if (is_as_installed(version.table, columns) && !is_used_by_open_statement(version.table)) {
        CommandCounterIncrement();
        version.row = fetch_noted(version.table, *note, key, SnapshotSelf);
        if (version.row != nullptr ||
            (note->is_cancelled && fetch_noted(version.table, *note, key, SnapshotAny) != nullptr))
            return version;
    }
    version.close();
    return std::nullopt;
}

// It must be an update, so that a session which waits to cancel the key follows it to the new version.
void OwnVersion::replace(HeapTuple next) const
{
    if (row == nullptr)
        simple_heap_insert(table, next);
    else
        pg::compat::update_heap_row(table, &row->t_self, next);
    if (!HeapTupleIsHeapOnly(next))
        index_own_version(table, next, key);
    note_own_version(table, key, next);
    CommandCounterIncrement();
}

void OwnVersion::remove() const
{
    if (row == nullptr)
        return;
    simple_heap_delete(table, &row->t_self);
    version_note(key, HASH_FIND)->is_cancelled = true;
    CommandCounterIncrement();
}

void OwnVersion::close() const
{
    table_close(table, NoLock);
}

} // namespace outbox::capture
