// Calls a handler for a batch of events, in the transaction that records them as handled. Relays and inboxes share it.
//
// There are no subtransactions. An error rolls back the whole batch, and the next batch ends before the event that
// failed. Only an event that fails as the first of its transaction is charged, so it never pays for the locks or
// cursors of another. Later events barely wait for locks, so that batching does not make the application a deadlock
// victim.
#pragma once

#include "relay/handler/failure.hpp"
#include "relay/handler/lookup.hpp"

#include <span>

namespace outbox::relay {

struct HandlerCall {
    std::string_view envelope; // UTF-8
    int depth;                 // log/causation.hpp
};

class HandlerRunner {
  public:
    static constexpr std::size_t max_batch = 1000;

    explicit HandlerRunner(HandlerOptions options) : options_(std::move(options)) {}

    // Throws pg::Error if the function or role is missing. That is no event's fault.
    void check() const;
    // How many events the next batch should have at most.
    std::size_t batch_limit() const { return limit_; }

    // Runs body in a transaction, which is rolled back if the handler fails. Returns the failure to charge to the first
    // event, if any. Other errors are thrown.
    std::optional<HandlerFailure> transaction(const std::function<void()> &body);
    // For that body. Handles the first event, and more while there is time. Returns how many.
    std::size_t run(std::span<const HandlerCall> calls);

  private:
    void call_each(Oid function, std::span<const HandlerCall> calls);

    HandlerOptions options_;
    std::size_t limit_ = max_batch;
    std::size_t handled_ = 0;
    int deadlocks_ = 0;                     // since an event was handled
    std::optional<std::size_t> retry_with_; // while user code runs: the size of the next batch if it fails now
};

} // namespace outbox::relay
