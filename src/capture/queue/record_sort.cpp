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
            many_ = tuplesort_begin_datum(BYTEAOID, lookup_type_cache(BYTEAOID, TYPECACHE_LT_OPR)->lt_opr, InvalidOid,
                                          false, sort_memory, nullptr, TUPLESORT_NONE);
        for (const std::string_view earlier : std::exchange(few_, {}))
            add_to_server_sort(earlier);
        add_to_server_sort(record);
    }
    MemoryContextSwitchTo(caller);
}

void RecordSort::add_to_server_sort(std::string_view record)
{
    text *value = cstring_to_text_with_len(record.data(), static_cast<int>(record.size()));
    tuplesort_putdatum(many_, PointerGetDatum(value), false);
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
    MemoryContext caller = MemoryContextSwitchTo(memory_);
    Datum value = 0;
    const bool found = pg::compat::next_sorted_datum(many_, &value);
    MemoryContextSwitchTo(caller);
    if (!found) {
        tuplesort_end(std::exchange(many_, nullptr));
        return {};
    }
    current_ = DatumGetPointer(value);
    const std::size_t size = VARSIZE(current_) - VARHDRSZ;
    std::memmove(current_, VARDATA(current_), size);
    return {current_, size};
}

} // namespace outbox::capture
