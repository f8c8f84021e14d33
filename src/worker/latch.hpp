// Keeps a worker's wake-ups from getting lost.
//
// The server resets the latch whenever it waits for a lock, or for a page that another process is reading. A wake-up
// that arrives during a worker's query would be gone when the worker goes to sleep. So each wake-up also sets a flag,
// which only our own waits clear.
#pragma once

namespace outbox::worker {

// In the handler of a signal that sets the latch.
void note_signal();
// Before a wait. Sets the latch again if a wake-up has arrived since reset_latch().
void restore_latch();
// After a wait, and before looking for work.
void reset_latch();

} // namespace outbox::worker
