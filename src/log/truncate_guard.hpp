// Refuses to TRUNCATE the tables that describe the log, and with them every "truncate all tables". It is a hook
// because test cleaners turn triggers off first.
#pragma once

namespace outbox::log {

void install_truncate_guard();

} // namespace outbox::log
