// A schema-only dump has no relays. In the target of a migration by logical replication, a new relay `default` would
// therefore publish with the wrong options. So it is paused in a database that was restored from a dump and has a
// subscription. Other schema-only copies publish, because frameworks create new databases that way.
//
// C++ regime, inside a transaction. They do nothing without the extension, and require that it is up to date.
#pragma once

namespace outbox::relay {

// After a dump's CREATE EXTENSION.
void note_restore();
// Before a subscription is created or changed.
void note_subscription();
// After ALTER EXTENSION UPDATE, for the subscriptions that were created while it was pending.
void note_update();

} // namespace outbox::relay
