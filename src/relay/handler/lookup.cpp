#include "relay/handler/lookup.hpp"

#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
#include "commands/trigger.h"
#include "executor/spi.h"
#include "utils/rel.h"
}

OUTBOX_SQL_FUNCTION(outbox_guard_handler_role)

namespace outbox::relay {

namespace {

// A superuser may restore a handler whose role does not exist yet.
void require_role(const std::string &role)
{
    if (!pg::call(
            [&] { return superuser() || pg::compat::can_set_role(GetUserId(), get_role_oid(role.c_str(), false)); }))
        throw pg::Error("permission denied to run a handler as role \"" + role + "\"", ERRCODE_INSUFFICIENT_PRIVILEGE,
                        "Set the option \"role\" to a role that you can SET ROLE to.");
}

void warn_of_superuser(const Handler &handler)
{
    if (!pg::call([&] { return superuser_arg(handler.role); }))
        return;
    for (const auto &[owner] : pg::select<std::string>(
             "SELECT rolname FROM pg_roles WHERE NOT rolsuper AND oid = (SELECT proowner FROM pg_proc WHERE oid = $1)",
             {handler.function}))
        pg::warn("handler " + handler.name + " will run as a superuser, but role \"" + owner + "\" can replace it",
                 "Add the option \"role\": \"" + owner + "\".");
}

} // namespace

Handler find_handler(const HandlerOptions &options)
{
    // The 1.0 catalog lacks the trigger that guards the role.
    if (!pg::call([] { return pg::has_catalog_1_1(); }))
        throw pg::Error("handlers need version 1.1 of the extension", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Run ALTER EXTENSION outbox_relay UPDATE.");
    static pg::Query<Oid, std::string, bool, std::optional<bool>> select(R"sql(
        SELECT p.oid, format('%I.%I', nspname, proname), prokind = 'f' AND NOT proretset,
               has_function_privilege($2, p.oid, 'EXECUTE') AND has_schema_privilege($2, n.oid, 'USAGE')
          FROM parse_ident(regexp_replace($1, '\(\s*jsonb\s*\)\s*$', '', 'i')) AS parts
          JOIN pg_proc AS p ON proname = parts[cardinality(parts)]::name AND pronargs = 1 AND proargtypes[0] = 'jsonb'::regtype
          JOIN pg_namespace AS n ON n.oid = pronamespace AND nspname NOT LIKE 'pg\_temp%'
         WHERE cardinality(parts) = 1 OR cardinality(parts) = 2 AND nspname = parts[1]::name)sql");
    const std::string name = in_database(options.function);
    const std::string role_name = in_database(options.role);
    const Oid role = pg::call([&] { return get_role_oid(role_name.c_str(), false); });
    const auto rows = select({name, role});
    if (rows.empty())
        throw pg::Error("handler function " + name + " does not exist", ERRCODE_UNDEFINED_FUNCTION,
                        "Create the function with a single argument of type jsonb.");
    if (rows.size() > 1)
        throw pg::Error("handler function " + name + " exists in several schemas", ERRCODE_AMBIGUOUS_FUNCTION,
                        "Qualify the name with its schema.");
    const auto &[function, qualified_name, is_plain, may_execute] = rows.front();
    if (!is_plain)
        throw pg::Error("handler " + name + " is not a plain function", ERRCODE_WRONG_OBJECT_TYPE,
                        "Wrap it in a function that returns void.");
    if (!may_execute.value_or(false))
        throw pg::Error("permission denied for handler function " + name, ERRCODE_INSUFFICIENT_PRIVILEGE,
                        "Grant role \"" + role_name + "\" EXECUTE on the function and USAGE on its schema.");
    return {function, role, qualified_name};
}

std::string register_handler(const std::string &json, HandlerOptions options)
{
    const bool default_role = options.role.empty();
    if (default_role)
        options.role = pg::utf8(pg::call([] { return GetUserNameFromId(GetUserId(), false); }));
    const std::string role = in_database(options.role);
    require_role(role);
    const Handler handler = find_handler(options);
    if (default_role)
        warn_of_superuser(handler);
    return pg::select_value("SELECT $1::jsonb || jsonb_build_object('handler', $2, 'role', $3)",
                            {json, handler.name, role});
}

void require_role_of(const std::string &options)
{
    const std::string role = pg::select_value("SELECT coalesce($1::jsonb ->> 'role', '')", {options});
    if (!pg::call([&] {
            const Oid oid = get_role_oid(role.c_str(), true);
            return !OidIsValid(oid) || pg::compat::can_set_role(GetUserId(), oid);
        }))
        throw pg::Error("permission denied to change the handler of role \"" + role + "\"",
                        ERRCODE_INSUFFICIENT_PRIVILEGE, "Connect as a role that can SET ROLE to it.");
}

} // namespace outbox::relay

// Without this trigger, a role that may write to the table could run its function as a superuser.
Datum outbox_guard_handler_role(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    const auto *data = reinterpret_cast<const TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !TRIGGER_FIRED_FOR_ROW(data->tg_event))
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("function outbox.guard_handler_role() can only be a row trigger"));
    TupleDesc columns = RelationGetDescr(data->tg_relation);
    const char *options = SPI_getvalue(TRIGGER_FIRED_BY_UPDATE(data->tg_event) ? data->tg_newtuple : data->tg_trigtuple,
                                       columns, SPI_fnumber(columns, "options"));
    pg::entry([&] {
        relay::require_role(
            pg::select_value("SELECT coalesce($1::jsonb ->> 'role', '')", {options != nullptr ? options : "{}"}));
    });
    return PointerGetDatum(nullptr);
}
