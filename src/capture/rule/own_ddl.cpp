#include "capture/rule/own_ddl.hpp"

#include "pg/nested_settings.hpp"
#include "pg/with_value.hpp"

extern "C" {
#include "catalog/namespace.h"
#include "executor/spi.h"
#include "parser/parser.h"
}

namespace outbox::capture {

namespace {

constexpr const char *fixed_path = "pg_catalog, pg_temp";

struct CallersPath {
    Oid role;
    const char *path;
};
const CallersPath *callers_path; // null outside with_fixed_search_path()

// A role's path must never decide what runs with the privileges of another. If a function such as outbox.track_schema()
// has already replaced the path, the session's default stands in for it.
const char *path_for_event_triggers()
{
    if (callers_path != nullptr && callers_path->role == GetUserId() && strcmp(callers_path->path, fixed_path) != 0)
        return callers_path->path;
    return GetUserId() == GetOuterUserId() && !InSecurityRestrictedOperation()
               ? pstrdup(GetConfigOptionResetString("search_path"))
               : fixed_path;
}

} // namespace

Datum with_fixed_search_path(PGFunction body, FunctionCallInfo fcinfo)
{
    const CallersPath caller{.role = GetUserId(), .path = pstrdup(namespace_search_path)};
    Datum result = 0;
    pg::with_value(&callers_path, &caller, [&] {
        const int nest_level = NewGUCNestLevel();
        pg::set_nested({{"search_path", fixed_path}});
        result = body(fcinfo);
        AtEOXact_GUC(true, nest_level);
    });
    return result;
}

void run_own_ddl(const char *commands)
{
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"search_path", path_for_event_triggers()}});
    SPI_connect();
    // One at a time, because Citus passes the whole text on to its workers.
    ListCell *cell = nullptr;
    foreach (cell, raw_parser(commands, RAW_PARSE_DEFAULT)) {
        const RawStmt *parsed = lfirst_node(RawStmt, cell);
        const char *rest = commands + parsed->stmt_location;
        if (SPI_execute(parsed->stmt_len > 0 ? pnstrdup(rest, parsed->stmt_len) : rest, false, 0) != SPI_OK_UTILITY)
            elog(ERROR, "could not run: %s", commands);
    }
    SPI_finish();
    AtEOXact_GUC(true, nest_level);
}

} // namespace outbox::capture
