// What capture does before a utility statement runs.
#pragma once

namespace outbox::capture {

void install_ddl_hook();

} // namespace outbox::capture
