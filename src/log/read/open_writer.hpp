// An event that nobody sees yet: its transaction is still open, or prepared. Server regime, inside a transaction.
#pragma once

#include "log/event.hpp"
#include "pg/postgres.hpp"

extern "C" {
#include "access/transam.h"
}

namespace outbox::log {

// The open transaction that has written the event with that id; InvalidFullTransactionId if there is none.
FullTransactionId open_writer(EventId id);

} // namespace outbox::log
