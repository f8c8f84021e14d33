// Sorts byte strings in bounded memory. The few records of a typical transaction are sorted in an array, because
// starting the server's sort would cost more than their events do.
//
// Server regime. It lives in the memory context in which it was created, and within one subtransaction.
#pragma once

#include "pg/array.hpp"

extern "C" {
#include "utils/tuplesort.h"
}

namespace outbox::capture {

class RecordSort {
  public:
    void add(std::string_view record);
    void sort();
    // The record is aligned, and valid until the next call. After the last one, it is empty and the sort has ended.
    std::span<char> next();

  private:
    void begin_server_sort();
    void add_to_server_sort(std::string_view record);

    MemoryContext memory_ = CurrentMemoryContext;
    pg::Vector<std::string_view> few_;
    std::size_t bytes_ = 0;
    std::size_t returned_ = 0;
    Tuplesortstate *many_ = nullptr;
    TupleTableSlot *slot_ = nullptr;
    char *current_ = nullptr; // from many_
};

} // namespace outbox::capture
