// What the keeper does for outbox.webhook_overflow, whose rules are in sql/extension/41_webhook_overflow.sql. C++
// regime, outside a transaction. Throws pg::Error.
#pragma once

#include <chrono>

namespace outbox::retention {

// Copies the events of the slice that webhooks need. Requires that the relay for webhooks has settled the slice, so
// that no further need can appear. Returns false if the disk lacks the room, or the keeper was asked to stop.
bool copy_to_overflow(int slice);

// Removes what no webhook needs any more, and asks the webhooks above max_retained to drop their oldest events.
void tend_overflow();

// Frees the space that a large backlog has left behind. An old snapshot can prevent that, so each table then rests.
void shrink_webhook_tables(std::chrono::milliseconds rest);

} // namespace outbox::retention
