#include "relay/broker/foreign_server.hpp"

#include "pg/encoding.hpp"
#include "pg/query.hpp"
#include "pg/option_sql.hpp"
#include "pg/secret_statements.hpp"

extern "C" {
#include "access/reloptions.h"
#include "catalog/pg_foreign_data_wrapper.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_user_mapping.h"
#include "commands/defrem.h"
#include "miscadmin.h"
}

OUTBOX_SQL_FUNCTION(outbox_check_server_options)

namespace outbox::relay {

namespace {

constexpr const char *create_hint =
    "Use CREATE SERVER ... FOREIGN DATA WRAPPER outbox_relay, or change the relay option \"server\".";

std::vector<Option> options_of(const std::vector<pg::Row> &rows)
{
    std::vector<Option> options;
    options.reserve(rows.size());
    for (const pg::Row &row : rows)
        options.push_back({.key = *row[0], .json_type = "string", .text = pg::utf8(row[1].value_or("")), .items = {}});
    return options;
}

std::vector<pg::Row> find_server(const std::string &name)
{
    return pg::query("SELECT s.oid, has_server_privilege(s.oid, 'USAGE'),"
                     " (SELECT option_value FROM pg_options_to_table(srvoptions) WHERE option_name = 'protocol'),"
                     " (SELECT rolsuper FROM pg_roles WHERE oid = srvowner)"
                     "  FROM pg_foreign_server AS s JOIN pg_foreign_data_wrapper AS w ON w.oid = srvfdw"
                     " WHERE srvname = $1 AND fdwname = 'outbox_relay'",
                     {name});
}

std::string unknown_server(const std::string &name)
{
    return "there is no foreign server \"" + name + "\" of outbox_relay";
}

std::vector<Option> options_of(List *definitions)
{
    std::vector<Option> options;
    ListCell *cell = nullptr;
    foreach (cell, definitions) {
        const auto *definition = lfirst_node(DefElem, cell);
        options.push_back({.key = definition->defname,
                           .json_type = "string",
                           .text = definition->arg != nullptr ? strVal(definition->arg) : "",
                           .items = {}});
    }
    return options;
}

void check(Oid catalog, const std::vector<Option> &options)
{
    switch (catalog) {
    case ForeignServerRelationId:
        parse_server_options(options, {});
        break;
    case UserMappingRelationId:
        if (parse_mapping_options(options).source.is_set() && !pg::call([] { return superuser(); }))
            throw pg::Error(R"(only a superuser may set "credentials_file" or "credentials_command")",
                            ERRCODE_INSUFFICIENT_PRIVILEGE, R"(Use the options "user" and "password".)");
        break;
    case ForeignDataWrapperRelationId:
        if (!options.empty())
            throw OptionError("foreign-data wrapper outbox_relay does not accept options",
                              "Set options on a server or user mapping instead.");
        break;
    default:
        throw OptionError("foreign-data wrapper outbox_relay does not support foreign tables",
                          "Use the server in the relay option \"server\" instead.");
    }
}

} // namespace

ServerOptions load_server(const std::string &name, const transport::Tls &tls)
{
    const auto found = find_server(name);
    if (found.empty())
        throw OptionError(unknown_server(name), create_hint);
    const std::string &server = *found.front().front();
    ServerOptions loaded = parse_server_options(
        options_of(pg::query("SELECT o.* FROM pg_foreign_server, pg_options_to_table(srvoptions) AS o"
                             " WHERE oid = $1::oid",
                             {server})),
        tls);
    const auto mapping = pg::query("SELECT o.* FROM (SELECT umoptions FROM pg_user_mapping, pg_extension"
                                   " WHERE umserver = $1::oid AND extname = 'outbox_relay' AND umuser IN (extowner, 0)"
                                   " ORDER BY umuser DESC LIMIT 1) AS m, pg_options_to_table(umoptions) AS o",
                                   {server});
    if (mapping.empty() && (loaded.protocol->is_amqp() || loaded.protocol->uses_aws_keys ||
                            loaded.protocol_options.contains("sasl_mechanism")))
        throw OptionError("foreign server \"" + name + "\" has no user mapping for the extension's owner or PUBLIC",
                          "Use CREATE USER MAPPING FOR PUBLIC SERVER ... OPTIONS (user ..., password ...).");
    MappingOptions credentials = mapping.empty() ? MappingOptions{} : parse_mapping_options(options_of(mapping));
    if (!loaded.protocol->uses_aws_keys && (credentials.source.is_set() || !credentials.session_token.empty()))
        throw OptionError("the user mapping of foreign server \"" + name + "\" has an option that is only for SQS",
                          R"(Use the options "user" and "password".)");
    // The server's owner can change its endpoint, and so would receive requests that are signed with those keys.
    if (credentials.source.is_set() && found.front()[3] != "t")
        throw OptionError("foreign server \"" + name +
                              "\" must belong to a superuser, because its user mapping names a file or command",
                          "Use ALTER SERVER ... OWNER TO.");
    if (!credentials.session_token.empty())
        loaded.protocol_options["session_token"] = std::move(credentials.session_token);
    loaded.credentials = std::move(credentials.source);
    loaded.url.user = std::move(credentials.user);
    loaded.url.password = std::move(credentials.password);
    return loaded;
}

const Protocol &require_server(const std::string &name)
{
    const auto found = find_server(name);
    if (found.empty())
        throw pg::Error(unknown_server(name), ERRCODE_UNDEFINED_OBJECT, create_hint);
    if (found.front()[1] != "t")
        throw pg::Error("permission denied for foreign server " + name, ERRCODE_INSUFFICIENT_PRIVILEGE,
                        "Use GRANT USAGE ON FOREIGN SERVER to allow access.");
    return protocol_named(found.front()[2].value_or("amqp"));
}

} // namespace outbox::relay

Datum outbox_check_server_options(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::hide_current_statement();
    List *definitions = untransformRelOptions(PG_GETARG_DATUM(0));
    pg::entry([&] { relay::with_sql_errors([&] { relay::check(PG_GETARG_OID(1), relay::options_of(definitions)); }); });
    PG_RETURN_VOID();
}
