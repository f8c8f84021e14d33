// What an optional module (NAME_module.cpp) exports. It includes no server header, and never calls PostgreSQL.
#pragma once

#include <csignal>

// Change the number with any type that crosses the boundary, so that a running server refuses the files of an upgrade.
#define OUTBOX_MODULE_ENTRY outbox_module_entry_6
#define OUTBOX_MODULE_EXPORT extern "C" __attribute__((visibility("default")))

namespace outbox {

// Threads that a library starts meanwhile inherit the mask, and so never run PostgreSQL's signal handlers.
class BlockedSignals {
  public:
    BlockedSignals()
    {
        sigset_t all;
        sigfillset(&all);
        pthread_sigmask(SIG_SETMASK, &all, &previous_);
    }
    ~BlockedSignals() { pthread_sigmask(SIG_SETMASK, &previous_, nullptr); }
    BlockedSignals(const BlockedSignals &) = delete;
    BlockedSignals &operator=(const BlockedSignals &) = delete;

  private:
    sigset_t previous_{};
};

} // namespace outbox
