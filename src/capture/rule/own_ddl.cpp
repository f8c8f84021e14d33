#include "capture/rule/own_ddl.hpp"

#include "pg/nested_settings.hpp"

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
CallersPath callers_path;

// A role's path must never decide what runs with the privileges of another. If a function such as outbox.track_schema()
// has already replaced the path, the session's default stands in for it.
const char *path_for_event_triggers()
{
    if (callers_path.role == GetUserId() && strcmp(callers_path.path, fixed_path) != 0)
        return callers_path.path;
    return GetUserId() == GetOuterUserId() && !InSecurityRestrictedOperation()
               ? pstrdup(GetConfigOptionResetString("search_path"))
               : fixed_path;
}

} // namespace

Datum with_fixed_search_path(PGFunction body, FunctionCallInfo fcinfo)
{
    const volatile CallersPath outer = std::exchange(callers_path, {GetUserId(), pstrdup(namespace_search_path)});
    volatile Datum result = 0;
    PG_TRY();
    {
        const int nest_level = NewGUCNestLevel();
        pg::set_nested({{"search_path", fixed_path}});
        result = body(fcinfo);
        AtEOXact_GUC(true, nest_level);
    }
    PG_CATCH();
    {
        callers_path = {outer.role, outer.path};
        PG_RE_THROW();
    }
    PG_END_TRY();
    callers_path = {outer.role, outer.path};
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
