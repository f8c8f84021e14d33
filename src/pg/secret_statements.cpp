#include "pg/secret_statements.hpp"

#include "pg/postgres.hpp"

extern "C" {
#include "access/xact.h"
#include "tcop/tcopprot.h"
}

namespace outbox::pg {

namespace {

emit_log_hook_type previous_log_hook;
std::optional<TimestampTz> hidden_statement; // its start

// A migration may send many statements as one text. Any of them can then fail before the one with the secret has run.
bool may_have_secret(const char *text)
{
    constexpr std::array names{"create_webhook",
                               "alter_webhook",
                               "apply_config",
                               "archive_to",
                               "credentials_command",
                               "outbox_relay.amqp_url",
                               "outbox_relay.mask_salt",
                               "outbox_relay.webhook_proxy",
                               "user mapping",
                               "amqp://",
                               "amqps://"};
    return text != nullptr &&
           std::ranges::any_of(names, [&](const char *name) { return strcasestr(text, name) != nullptr; });
}

// The client still gets the context.
void hide_secret_statement(ErrorData *report)
{
    const bool shows_text = !report->hide_stmt || report->context != nullptr;
    if (shows_text && (hidden_statement == GetCurrentStatementStartTimestamp() || may_have_secret(debug_query_string) ||
                       may_have_secret(report->context) || may_have_secret(report->internalquery))) {
        report->hide_stmt = report->hide_ctx = true;
        report->internalquery = nullptr;
        report->internalpos = 0;
    }
    if (previous_log_hook != nullptr)
        previous_log_hook(report);
}

} // namespace

void install_secret_statement_hook()
{
    previous_log_hook = std::exchange(emit_log_hook, hide_secret_statement);
}

void hide_current_statement()
{
    hidden_statement = GetCurrentStatementStartTimestamp();
}

} // namespace outbox::pg
