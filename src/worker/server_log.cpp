// JSON lines go past the server's own formatting: into its log as they are, by the ways that the server takes itself.
// Their members are named as in its jsonlog, so that one reader understands both.
#include "worker/server_log.hpp"

#include "pg/encoding.hpp"
#include "pg/settings.hpp"

#include <unistd.h>

extern "C" {
#include "pgtime.h"
#include "postmaster/syslogger.h"
#include "utils/json.h"
}

namespace outbox::relay {

namespace {

std::string database; // "": none
LogSubject subject;
emit_log_hook_type previous_hook;

bool writes_json()
{
    // Other destinations have a form of their own, and the server sends a line to all of them or to none.
    constexpr int able = LOG_DESTINATION_STDERR | LOG_DESTINATION_JSONLOG;
    return pg::settings::log_format == static_cast<int>(LogFormat::json) && Log_destination != 0 &&
           (Log_destination & ~able) == 0;
}

void append_name(StringInfo line, const char *name)
{
    appendStringInfo(line, "%c\"%s\":", line->len == 0 ? '{' : ',', name);
}

void append_text(StringInfo line, const char *name, const char *value)
{
    if (value == nullptr || *value == '\0')
        return;
    append_name(line, name);
    char *text = pstrdup(value);
    pg::make_utf8(text); // JSON is: and while an error is reported nothing can be converted
    escape_json(line, text);
    pfree(text);
}

void append_number(StringInfo line, const char *name, int value)
{
    append_name(line, name);
    appendStringInfo(line, "%d", value);
}

// As the server writes it. Its own text of the time may be an earlier line's when the hook is called.
void append_time(StringInfo line)
{
    constexpr std::int64_t thousand = 1'000;
    const std::int64_t now =
        std::chrono::duration_cast<std::chrono::milliseconds>(std::chrono::system_clock::now().time_since_epoch())
            .count();
    const pg_time_t seconds = now / thousand;
    const pg_tm *time = pg_localtime(&seconds, log_timezone);
    char date[64];
    char zone[64];
    pg_strftime(date, sizeof(date), "%Y-%m-%d %H:%M:%S", time);
    pg_strftime(zone, sizeof(zone), "%Z", time);
    append_name(line, "timestamp");
    appendStringInfo(line, "\"%s.%03d %s\"", date, static_cast<int>(now % thousand), zone);
}

void write_line(StringInfo line)
{
    if (!Logging_collector) {
        (void)!::write(STDERR_FILENO, line->data, static_cast<std::size_t>(line->len));
        return;
    }
    for (const int destination : {LOG_DESTINATION_STDERR, LOG_DESTINATION_JSONLOG})
        if ((Log_destination & destination) != 0)
            write_pipe_chunks(line->data, line->len, destination);
}

void write_as_json(ErrorData *report)
{
    if (previous_hook != nullptr)
        previous_hook(report);
    if (!report->output_to_server || !writes_json())
        return;
    StringInfoData line;
    initStringInfo(&line);
    append_time(&line);
    append_number(&line, "pid", MyProcPid);
    append_text(&line, "dbname", database.c_str());
    append_text(&line, "backend_type", get_backend_type_for_log());
    append_text(&line, "error_severity", error_severity(report->elevel));
    append_text(&line, "state_code", unpack_sql_state(report->sqlerrcode));
    append_text(&line, subject.noun, subject.relay.c_str());
    if (subject.lane >= 0)
        append_number(&line, "lane", subject.lane);
    append_text(&line, "event_id", subject.event_id.c_str());
    append_text(&line, "message", report->message);
    append_text(&line, "detail", report->detail_log != nullptr ? report->detail_log : report->detail);
    append_text(&line, "hint", report->hint);
    append_text(&line, "context", report->hide_ctx ? nullptr : report->context);
    appendStringInfoString(&line, "}\n");
    write_line(&line);
    pfree(line.data);
    report->output_to_server = false;
}

// Our own messages name their relay. The server's errors do not.
void add_context(void *)
{
    const int category = ERRCODE_TO_CATEGORY(geterrcode());
    if (subject.relay.empty() || writes_json() || category == ERRCODE_SUCCESSFUL_COMPLETION ||
        category == ERRCODE_WARNING)
        return;
    if (subject.lane >= 0)
        errcontext("%s %s/%d", subject.noun, subject.relay.c_str(), subject.lane);
    else
        errcontext("%s \"%s\"", subject.noun, subject.relay.c_str());
}

} // namespace

LogScope::LogScope(LogSubject inner) : outer_(std::exchange(subject, std::move(inner))) {}

LogScope::~LogScope()
{
    subject = std::move(outer_);
}

void set_log_database(const char *name)
{
    database = name;
}

void begin_server_log()
{
    static ErrorContextCallback context{error_context_stack, add_context, nullptr};
    error_context_stack = &context;
    previous_hook = std::exchange(emit_log_hook, write_as_json);
}

} // namespace outbox::relay
