#include "relay/handler/lookup.hpp"

#include "log/as_owner.hpp"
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

struct Signature {
    const char *noun; // also the option that names the function
    const char *arguments;
    const char *hint;
};
constexpr Signature handler_signature{"handler", "jsonb", "Create the function with a single argument of type jsonb."};
constexpr Signature transform_signature{"transform", "jsonb, text",
                                        "Create the function with the arguments (event jsonb, destination text)."};

struct Function {
    Handler handler;
    bool is_plain; // not a procedure or an aggregate
    bool returns_set;
    Oid result;
};

const Signature &signature_of(const std::string &json)
{
    return pg::select_value<bool>("SELECT $1::jsonb ? 'transform'", {json}) ? transform_signature : handler_signature;
}

// A superuser may restore a handler whose role does not exist yet.
void require_role(const std::string &noun, const std::string &role)
{
    if (!pg::call(
            [&] { return superuser() || pg::compat::can_set_role(GetUserId(), get_role_oid(role.c_str(), false)); }))
        throw pg::Error("permission denied to run a " + noun + " as role \"" + role + "\"",
                        ERRCODE_INSUFFICIENT_PRIVILEGE, "Set the option \"role\" to a role that you can SET ROLE to.");
}

Function find_function(const Signature &signature, const HandlerOptions &options)
{
    static pg::Query<Oid, std::string, bool, bool, Oid, std::optional<bool>, std::string, Oid> select(R"sql(
        SELECT p.oid, format('%I.%I', nspname, proname), prokind = 'f', proretset, prorettype,
               has_function_privilege($2, p.oid, 'EXECUTE') AND has_schema_privilege($2, n.oid, 'USAGE'), pg_get_userbyid(proowner)::text, proowner
          FROM parse_ident(regexp_replace($1, '\(\s*' || replace($3, ', ', '\s*,\s*') || '\s*\)\s*$', '', 'i')) AS parts
          JOIN pg_proc AS p ON proname = parts[cardinality(parts)]::name AND oidvectortypes(proargtypes) = $3
          JOIN pg_namespace AS n ON n.oid = pronamespace AND nspname NOT LIKE 'pg\_temp%'
         WHERE cardinality(parts) = 1 OR cardinality(parts) = 2 AND nspname = parts[1]::name)sql");
    const std::string name = in_database(options.function);
    const std::string subject = signature.noun + (" function " + name);
    const std::string role_name = in_database(options.role);
    const Oid role = pg::call([&] { return get_role_oid(role_name.c_str(), false); });
    const auto rows = select({name, role, signature.arguments});
    if (rows.empty())
        throw pg::Error(subject + " does not exist", ERRCODE_UNDEFINED_FUNCTION, signature.hint);
    if (rows.size() > 1)
        throw pg::Error(subject + " exists in several schemas", ERRCODE_AMBIGUOUS_FUNCTION,
                        "Qualify the name with its schema.");
    const auto &[function, qualified_name, is_plain, returns_set, result, may_execute, owner_name, owner] =
        rows.front();
    if (!may_execute.value_or(false))
        throw pg::Error("permission denied for " + subject, ERRCODE_INSUFFICIENT_PRIVILEGE,
                        "Grant role \"" + role_name + "\" EXECUTE on the function and USAGE on its schema.");
    const bool empowers_owner = pg::call([role, id = owner] { return superuser_arg(role) && !superuser_arg(id); });
    return {{function, role, qualified_name, owner_name, empowers_owner}, is_plain, returns_set, result};
}

std::string register_function(const std::string &noun, const std::string &json, HandlerOptions options,
                              const std::function<Handler(const HandlerOptions &)> &find)
{
    if (options.role.empty()) {
        options.role = pg::utf8(pg::call([] { return GetUserNameFromId(GetUserId(), false); }));
        if (pg::call([] { return superuser(); }))
            options.role = pg::utf8(find(options).owner);
    }
    const std::string role = in_database(options.role);
    require_role(noun, role);
    return pg::select_value("SELECT $1::jsonb || jsonb_build_object($2, $3, 'role', $4)",
                            {json, noun, find(options).name, role});
}

} // namespace

Handler find_handler(const HandlerOptions &options)
{
    const Function found = find_function(handler_signature, options);
    if (!found.is_plain || found.returns_set)
        throw pg::Error("handler " + in_database(options.function) + " is not a plain function",
                        ERRCODE_WRONG_OBJECT_TYPE, "Wrap it in a function that returns void.");
    return found.handler;
}

Handler find_transform(const HandlerOptions &options, TransformUse use)
{
    const Function found = find_function(transform_signature, options);
    const auto require = [&](bool condition, const std::string &problem, const char *hint) {
        if (!condition)
            throw pg::Error("transform " + found.handler.name + " " + problem, ERRCODE_WRONG_OBJECT_TYPE, hint);
    };
    const bool returns_json = found.result == JSONBOID || found.result == JSONOID;
    require(found.is_plain && (returns_json || found.result == TEXTOID), "is not a function that returns a body",
            "Return jsonb, json or text.");
    require(!found.returns_set || use == TransformUse::requests, "returns a set, which only a webhook can send",
            "Return one value, such as an array.");
    require(returns_json || use != TransformUse::part_of_json, "returns text, but this \"body\" needs JSON",
            "Return jsonb or json.");
    return found.handler;
}

void require_trusted_owner(const Handler &handler)
{
    static pg::Query<> select("SELECT FROM outbox.trusted_owner WHERE (function, owner) = ($1, $2)");
    if (handler.empowers_owner && select({handler.name, handler.owner}).empty())
        throw pg::Error(
            "function " + handler.name + " would run as a superuser, but role \"" + handler.owner + "\" can replace it",
            ERRCODE_INSUFFICIENT_PRIVILEGE, "Set the option \"role\" again. outbox.health() shows the call.");
}

std::string register_handler(const std::string &json, const HandlerOptions &options)
{
    return register_function(handler_signature.noun, json, options, find_handler);
}

std::string register_transform(const std::string &json, const HandlerOptions &options, TransformUse use)
{
    return register_function(transform_signature.noun, json, options,
                             [&](const HandlerOptions &complete) { return find_transform(complete, use); });
}

std::string settle_role(const std::string &old_options, const std::string &changes, const std::string &options)
{
    const Signature &signature = signature_of(options);
    const auto [function, role, is_chosen, is_new] =
        pg::select<pg::Value, pg::Value, bool, bool>(R"sql(
        SELECT new ->> $4, new ->> 'role', coalesce(changes ->> 'role', '') <> '', old -> $4 IS DISTINCT FROM new -> $4
          FROM (SELECT $1::jsonb, $2::jsonb, $3::jsonb) AS o (old, changes, new))sql",
                                                     {old_options, changes, options, signature.noun})
            .at(0);
    if (!function || !role || !(is_chosen || is_new))
        return options;
    const auto find = [&](const HandlerOptions &given) { return find_function(signature, given).handler; };
    const Handler handler = find({.function = pg::utf8(*function), .role = pg::utf8(*role)});
    // The trust in a former owner must not pass to this destination if the function returns to that role.
    log::as_owner([&] {
        pg::change(
            "DELETE FROM outbox.trusted_owner WHERE function = $1 AND owner NOT IN (SELECT pg_get_userbyid(proowner)"
            "  FROM pg_proc WHERE oid IN (to_regprocedure($1 || '(jsonb)'), to_regprocedure($1 || '(jsonb, text)')))",
            {handler.name});
    });
    if (!handler.empowers_owner)
        return options;
    if (!is_chosen)
        return register_function(signature.noun, options,
                                 {.function = pg::utf8(*function), .role = pg::utf8(handler.owner)}, find);
    log::as_owner([&] {
        pg::change("INSERT INTO outbox.trusted_owner VALUES ($1, $2) ON CONFLICT DO NOTHING",
                   {handler.name, handler.owner});
    });
    return options;
}

void require_role_of(const std::string &options)
{
    const std::string role = pg::select_value("SELECT coalesce($1::jsonb ->> 'role', '')", {options});
    if (!pg::call([&] {
            const Oid oid = get_role_oid(role.c_str(), true);
            return !OidIsValid(oid) || pg::compat::can_set_role(GetUserId(), oid);
        }))
        throw pg::Error(std::string("permission denied to change the ") + signature_of(options).noun + " of role \"" +
                            role + "\"",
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
        const std::string json = options != nullptr ? options : "{}";
        relay::require_role(relay::signature_of(json).noun,
                            pg::select_value("SELECT coalesce($1::jsonb ->> 'role', '')", {json}));
    });
    return Datum{0};
}
