#include "pull/pull_plan.hpp"

#include "base/option_error.hpp"
#include "base/values.hpp"
#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "pull/poll_schedule.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/pg_class.h"
#include "commands/defrem.h"
#include "foreign/foreign.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
}

namespace outbox::pull {

namespace {

// Server regime.
const char *option_or(List *options, const char *name, const char *otherwise)
{
    ListCell *cell = nullptr;
    foreach (cell, options)
        if (DefElem *option = lfirst_node(DefElem, cell); strcmp(option->defname, name) == 0)
            return defGetString(option);
    return otherwise;
}

// Server regime.
const char *remote_column(Oid table, const char *column)
{
    return option_or(GetForeignColumnOptions(table, get_attnum(table, column)), "column_name", column);
}

// Server regime.
bool is_sql_edition(Oid table)
{
    List *options = GetForeignTable(table)->options;
    return strcmp(option_or(options, "table_name", get_rel_name(table)), "sql_edition_event") == 0;
}

std::string quoted_remote_column(Oid table, const char *column)
{
    return pg::utf8(pg::call([&] { return quote_identifier(remote_column(table, column)); }));
}

std::vector<std::string> quoted_remote_columns(Oid table, List *columns)
{
    std::vector<std::string> names;
    ListCell *cell = nullptr;
    foreach (cell, columns)
        names.push_back(quoted_remote_column(table, static_cast<const char *>(lfirst(cell))));
    return names;
}

// The server's owner chooses the host that gets the command's password, and the table's owner chooses the user.
void check_command_privileges(Oid table_owner, Oid server_owner)
{
    if (!pg::call([] { return superuser(); }))
        throw pg::Error(R"(only a superuser may set "credentials_command")", ERRCODE_INSUFFICIENT_PRIVILEGE,
                        R"(Use the option "password" of the user mapping.)");
    if (!pg::call([&] { return superuser_arg(table_owner) && superuser_arg(server_owner); }))
        throw relay::OptionError(
            R"(the foreign table and its server must belong to a superuser, because of "credentials_command")",
            "Check the server's options, and then use ALTER SERVER and ALTER FOREIGN TABLE ... OWNER TO.");
}

// The rules are those of postgres_fdw: without a password, the source might trust the server's operating system user.
void add_connection(Plan &plan, Oid table, Oid server_id)
{
    const Oid owner =
        pg::call([&] { return GetSysCacheOid1(RELOID, Anum_pg_class_relowner, ObjectIdGetDatum(table)); });
    const ForeignServer *server = pg::call([&] { return GetForeignServer(server_id); });
    if (!plan.login.credentials_command.empty())
        check_command_privileges(owner, server->owner);
    const UserMapping *mapping = pg::call([&] { return GetUserMapping(owner, server_id); });
    plan.owner = pg::call([&] { return GetUserNameFromId(owner, false); });
    plan.server = pg::utf8(server->servername);
    auto &parameters = plan.login.target.parameters;
    parameters = {{"fallback_application_name", "outbox_relay"}, {"target_session_attrs", "read-write"}};
    for (List *options : {server->options, mapping->options}) {
        ListCell *cell = nullptr;
        foreach (cell, options) {
            DefElem *option = lfirst_node(DefElem, cell);
            parameters.emplace_back(option->defname, pg::call([&] { return defGetString(option); }));
        }
    }
    parameters.emplace_back("client_encoding", "UTF8");
    const auto mapped = [&](const char *name) {
        return pg::call([&] { return option_or(mapping->options, name, ""); });
    };
    plan.login.requires_password =
        !pg::call([&] { return superuser_arg(owner); }) && parse_boolean(mapped("password_required")).value_or(true);
    if (plan.login.requires_password && *mapped("password") == '\0')
        throw pg::Error("the user mapping of the foreign table's owner has no password",
                        ERRCODE_S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED,
                        "Add the option password, or let a superuser set password_required to false.");
}

} // namespace

capture::Adoption examine_foreign_table(Oid table, const std::string &options)
{
    capture::Adoption adoption = pg::call([&] {
        Relation relation = relation_open(table, AccessShareLock);
        TupleDesc columns = CreateTupleDescCopy(RelationGetDescr(relation));
        relation_close(relation, NoLock);
        return capture::Adoption{{table, nullptr, columns, ColumnMap::guess(columns)}};
    });
    if (pg::select<>(R"sql(
            SELECT FROM pg_foreign_table JOIN pg_foreign_server AS s ON s.oid = ftserver
              JOIN pg_foreign_data_wrapper AS w ON w.oid = srvfdw JOIN pg_proc AS p ON p.oid = fdwhandler
             WHERE ftrelid = $1 AND prosrc = 'postgres_fdw_handler')sql",
                     {table})
            .empty())
        throw pg::Error("only a foreign table of postgres_fdw can be adopted", ERRCODE_WRONG_OBJECT_TYPE,
                        "Create the server with FOREIGN DATA WRAPPER postgres_fdw.");
    // The SQL edition's table is made to be emptied, and its headers were checked at the source.
    if (pg::call([&] { return is_sql_edition(table); })) {
        adoption.map.keep_rows = false;
        adoption.map.columns[ColumnMap::headers] = "headers";
    }
    // A bigint of that name may as well identify a payment.
    if (pg::call([&] { return get_atttype(table, get_attnum(table, "transaction_id")); }) == XID8OID)
        adoption.map.columns[ColumnMap::transaction_id] = "transaction_id";
    capture::configure_adoption(adoption, options);
    if (adoption.keep_for && (adoption.map.keep_rows || !pg::call([&] { return is_sql_edition(table); })))
        throw relay::OptionError("option \"keep_for\" applies only to the SQL edition's table",
                                 "Omit it. A table with a marker keeps its rows until you delete them.");
    if (!adoption.map.has_marker() && adoption.map.keep_rows)
        throw relay::OptionError(
            "no column marks rows as processed, so they would have to be deleted at the source",
            R"(Allow that with "keep_rows": false, or map "processed_at", "processed" or "status" in "columns".)");
    if (!adoption.map.deduplicate)
        throw relay::OptionError("option \"deduplicate\" cannot be false for a foreign table",
                                 "Omit it: after a crash, a pull reads rows again and skips them by their IDs.");
    if (!adoption.carry_over.value_or(true))
        throw relay::OptionError(
            "a pull cannot tell existing rows from new ones",
            "Omit \"carry_over\". Rows that you mark or delete at the source first are never sent.");
    return adoption;
}

Plan make_plan(const capture::Adoption &adoption)
{
    const Oid table = adoption.table;
    const ForeignTable *foreign = pg::call([&] { return GetForeignTable(table); });
    Plan plan;
    if (adoption.credentials_command != nullptr)
        plan.login.credentials_command = adoption.credentials_command;
    add_connection(plan, table, foreign->serverid);
    plan.table = pg::utf8(pg::call([&] {
        return quote_qualified_identifier(
            option_or(foreign->options, "schema_name", get_namespace_name(get_rel_namespace(table))),
            option_or(foreign->options, "table_name", get_rel_name(table)));
    }));
    capture::Backlog remote = static_cast<const capture::Backlog &>(adoption);
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (const char *column = adoption.map.columns[field]) {
            remote.map.columns[field] = pg::call([&] { return remote_column(table, column); });
            plan.columns[field] = quoted_remote_column(table, column);
        }
    plan.payload_is_json = pg::call([&] { return adoption.map.payload_is_json(adoption.columns); });
    plan.is_pending = pg::utf8(pg::call([&] { return capture::is_pending(remote); }));
    if (adoption.map.columns[ColumnMap::status] != nullptr)
        plan.has_other_status = pg::utf8(pg::call([&] { return capture::has_other_status(remote); }));
    if (adoption.map.keep_rows)
        plan.marker_assignments = pg::utf8(pg::call([&] { return capture::marker_assignments(remote); }));
    plan.order = quoted_remote_columns(table, adoption.order);
    if (List *column = pg::call([&] { return capture::insertion_order(table, adoption.map); }))
        plan.time_of_insert = quoted_remote_columns(table, column).front();
    plan.max_poll_delay = adoption.max_poll_delay.value_or(PollSchedule::default_longest_pause);
    plan.max_row_bytes = pg::settings::kilobytes(pg::settings::max_message_size);
    plan.is_sql_edition = pg::call([&] { return is_sql_edition(table); });
    plan.keep_for = adoption.keep_for.value_or(std::chrono::seconds{});
    if (plan.keeps_rows()) // the source knows by this ID which events a destination is owed
        plan.columns[ColumnMap::event_id] = "event_id";
    return plan;
}

} // namespace outbox::pull
