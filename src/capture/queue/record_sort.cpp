#include "capture/queue/record_sort.hpp"

#include "pg/compat.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

namespace {

constexpr std::size_t array_limit = std::size_t{256} * 1024; // bytes
constexpr int sort_memory = 8192;                            // kB

} // namespace

void RecordSort::add(std::string_view record)
{
    MemoryContext caller = MemoryContextSwitchTo(memory_);
    bytes_ += record.size();
    if (bytes_ <= array_limit) {
        few_.push_back(pg::copy_of(record));
    } else {
        if (many_ == nullptr)
            begin_server_sort();
        for (const std::string_view earlier : std::exchange(few_, {}))
            add_to_server_sort(earlier);
        add_to_server_sort(record);
    }
    MemoryContextSwitchTo(caller);
}

// It sorts tuples of one column. A sort of datums does not count their size on PostgreSQL 18, and would not spill.
void RecordSort::begin_server_sort()
{
    TupleDesc description = CreateTemplateTupleDesc(1);
    TupleDescInitEntry(description, 1, "record", BYTEAOID, -1, 0);
    pg::compat::finalize_columns(description);
    slot_ = MakeSingleTupleTableSlot(description, &TTSOpsMinimalTuple);
    AttrNumber column = 1;
    Oid less_than = lookup_type_cache(BYTEAOID, TYPECACHE_LT_OPR)->lt_opr;
    Oid collation = InvalidOid;
    bool nulls_first = false;
    many_ = tuplesort_begin_heap(description, 1, &column, &less_than, &collation, &nulls_first, sort_memory, nullptr,
                                 TUPLESORT_NONE);
}

void RecordSort::add_to_server_sort(std::string_view record)
{
    text *value = cstring_to_text_with_len(record.data(), static_cast<int>(record.size()));
    slot_->tts_values[0] = PointerGetDatum(value);
    slot_->tts_isnull[0] = false;
    tuplesort_puttupleslot(many_, ExecStoreVirtualTuple(slot_));
    ExecClearTuple(slot_);
    pfree(value);
}

void RecordSort::sort()
{
    if (many_ != nullptr)
        tuplesort_performsort(many_);
    else
        std::sort(few_.begin(), few_.end());
}

std::span<char> RecordSort::next()
{
    if (returned_ < few_.size()) {
        const std::string_view record = few_.begin()[returned_++];
        return {const_cast<char *>(record.data()), record.size()};
    }
    if (many_ == nullptr)
        return {};
    if (current_ != nullptr)
        pfree(std::exchange(current_, nullptr));
    if (!tuplesort_gettupleslot(many_, true, false, slot_, nullptr)) {
        tuplesort_end(std::exchange(many_, nullptr));
        return {};
    }
    bool is_null = false;
    const auto *value = static_cast<const char *>(DatumGetPointer(slot_getattr(slot_, 1, &is_null)));
    const std::size_t size = VARSIZE_ANY_EXHDR(value);
    current_ = static_cast<char *>(MemoryContextAlloc(memory_, size));
    std::memcpy(current_, VARDATA_ANY(value), size);
    return {current_, size};
}

} // namespace outbox::capture
