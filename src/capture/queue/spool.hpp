// A queue of byte strings for one transaction. It follows savepoints, for reads as well as writes, and spills to a
// temporary file, so its memory is bounded.
//
// Server regime. It lives in TopTransactionContext; an abort closes the file.
#pragma once

#include "pg/postgres.hpp"

#include <span>

extern "C" {
#include "lib/stringinfo.h"
#include "storage/fd.h"
}

namespace outbox::capture {

class Spool {
  public:
    std::int64_t count() const { return now_.count; }
    void push(const char *record, int size);
    // Returns the oldest record, aligned, in the current memory context.
    std::span<char> pop();

    void commit_subtransaction(SubTransactionId id, SubTransactionId parent);
    void abort_subtransaction(SubTransactionId id);
    void close();

  private:
    struct Extent {
        std::int64_t head;
        std::int64_t tail;
        std::int64_t count;
    };
    // The extent before a subtransaction first changed it.
    struct Savepoint {
        SubTransactionId id;
        Extent extent;
        Savepoint *outer;
    };

    void save();
    void drop_savepoint();
    void write(const char *bytes, int size);
    void spill(const char *bytes, int size);
    void read(char *bytes, int size);
    void read_file(char *bytes, int size) const;

    Extent now_{};
    Savepoint *savepoint_ = nullptr;
    File file_ = -1;
    std::int64_t spilled_ = 0; // bytes in the file; the rest is in the buffer
    StringInfoData buffer_{};
    char *window_ = nullptr; // a copy of the file from window_start_ to window_end_, so that few reads are system calls
    std::int64_t window_start_ = 0;
    std::int64_t window_end_ = 0;
};

} // namespace outbox::capture
