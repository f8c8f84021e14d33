#include "capture/queue/spool.hpp"

extern "C" {
#include "access/xact.h"
#include "commands/tablespace.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/wait_event.h"
}

namespace outbox::capture {

namespace {

constexpr int memory_limit = 4 * 1024 * 1024 - 1; // a StringInfo adds a terminator
constexpr int window_size = 64 * 1024;

File open_file()
{
    PrepareTempTablespaces();
    ResourceOwner statement = std::exchange(CurrentResourceOwner, TopTransactionResourceOwner);
    const File file = OpenTemporaryFile(false);
    CurrentResourceOwner = statement;
    return file;
}

} // namespace

void Spool::push(const char *record, int size)
{
    save();
    write(reinterpret_cast<const char *>(&size), sizeof(size));
    write(record, size);
    now_.count++;
}

std::span<char> Spool::pop()
{
    save();
    int size = 0;
    read(reinterpret_cast<char *>(&size), sizeof(size));
    auto *record = static_cast<char *>(palloc(size));
    read(record, size);
    now_.count--;
    return {record, static_cast<std::size_t>(size)};
}

// The bytes of one write are never split between file and buffer.
void Spool::write(const char *bytes, int size)
{
    if (buffer_.data == nullptr) {
        MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
        initStringInfo(&buffer_);
        MemoryContextSwitchTo(caller);
    }
    if (buffer_.len + size > memory_limit) {
        spill(buffer_.data, buffer_.len);
        buffer_.len = 0;
        spill(bytes, size);
    } else {
        appendBinaryStringInfo(&buffer_, bytes, size);
    }
    now_.tail += size;
}

void Spool::spill(const char *bytes, int size)
{
    if (file_ < 0)
        file_ = open_file();
    if (FileWrite(file_, const_cast<char *>(bytes), size, spilled_, WAIT_EVENT_BUFFILE_WRITE) != size)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write pending events to a temporary file: %m"));
    spilled_ += size;
}

void Spool::read_file(char *bytes, int size) const
{
    if (FileRead(file_, bytes, size, now_.head, WAIT_EVENT_BUFFILE_READ) != size)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not read pending events from a temporary file: %m"));
}

void Spool::read(char *bytes, int size)
{
    if (now_.head >= spilled_) {
        std::memcpy(bytes, buffer_.data + (now_.head - spilled_), size);
    } else if (size > window_size) {
        read_file(bytes, size);
    } else {
        if (now_.head < window_start_ || now_.head + size > window_end_) {
            if (window_ == nullptr)
                window_ = static_cast<char *>(MemoryContextAlloc(TopTransactionContext, window_size));
            const std::int64_t end = std::min(now_.head + window_size, spilled_);
            read_file(window_, static_cast<int>(end - now_.head));
            window_start_ = now_.head;
            window_end_ = end;
        }
        std::memcpy(bytes, window_ + (now_.head - window_start_), size);
    }
    now_.head += size;
}

void Spool::save()
{
    const SubTransactionId id = GetCurrentSubTransactionId();
    if (savepoint_ == nullptr || savepoint_->id != id)
        savepoint_ = new (MemoryContextAlloc(TopTransactionContext, sizeof(Savepoint)))
            Savepoint{.id = id, .extent = now_, .outer = savepoint_};
}

void Spool::drop_savepoint()
{
    pfree(std::exchange(savepoint_, savepoint_->outer));
}

void Spool::commit_subtransaction(SubTransactionId id, SubTransactionId parent)
{
    if (savepoint_ == nullptr || savepoint_->id != id)
        return;
    if (savepoint_->outer != nullptr && savepoint_->outer->id == parent)
        drop_savepoint();
    else
        savepoint_->id = parent;
}

void Spool::abort_subtransaction(SubTransactionId id)
{
    if (savepoint_ == nullptr || savepoint_->id != id)
        return;
    now_ = savepoint_->extent;
    spilled_ = std::min(spilled_, now_.tail);
    window_start_ = window_end_ = 0;
    buffer_.len = static_cast<int>(now_.tail - spilled_);
    drop_savepoint();
}

void Spool::close()
{
    if (file_ >= 0)
        FileClose(std::exchange(file_, -1));
}

} // namespace outbox::capture
