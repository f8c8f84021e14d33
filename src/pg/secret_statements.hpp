// Keeps statements that may have a secret in their text out of the server's log. With an error, PostgreSQL logs the
// client's whole statement, and with any message its context, which quotes the statements of PL/pgSQL.
#pragma once

namespace outbox::pg {

void install_secret_statement_hook();

// For a function that takes secrets. Neither the statement nor the context need name it, if the user has wrapped it.
void hide_current_statement();

} // namespace outbox::pg
