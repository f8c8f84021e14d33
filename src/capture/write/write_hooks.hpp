// Keeps track of the statements that are changing rows (queue/open_writes.hpp), and writes the held events when the
// outermost of them ends. Also explains a duplicate key in a dump of the extension's tables. Server regime.
#pragma once

namespace outbox::capture {

void install_write_hooks();

} // namespace outbox::capture
