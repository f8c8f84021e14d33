#include "supervisor/stored_names.hpp"

#include "log/as_owner.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "worker/registry.hpp"

#include <algorithm>

extern "C" {
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "nodes/parsenodes.h"
#include "utils/lsyscache.h"
}

namespace outbox::supervisor {

namespace {

using Options = std::vector<std::string>;

// What to say if a name loses its object.
struct Warning {
    const char *message;
    const char *hint;
};

// The options that can name an object of this type.
Options options_for(ObjectType type)
{
    switch (type) {
    case OBJECT_ROLE:
        return {"role", "consumer"};
    case OBJECT_FUNCTION:
    case OBJECT_ROUTINE:
        return {"handler", "transform"};
    case OBJECT_FOREIGN_SERVER:
        return {"server"};
    case OBJECT_TABLE:
    case OBJECT_FOREIGN_TABLE:
        return {"table"};
    case OBJECT_SCHEMA:
        return {"handler", "transform", "table"};
    default:
        return {};
    }
}

Options options_at_risk(Node *statement)
{
    if (IsA(statement, RenameStmt))
        return options_for(castNode(RenameStmt, statement)->renameType);
    if (IsA(statement, AlterObjectSchemaStmt))
        return options_for(castNode(AlterObjectSchemaStmt, statement)->objectType);
    return options_for(IsA(statement, DropStmt) ? castNode(DropStmt, statement)->removeType : OBJECT_ROLE);
}

// Destinations of one kind that have the same value in an option.
struct Use {
    std::string value;
    std::string message;
    std::string hint;
};

// The uses of these options whose object exists.
std::vector<Use> uses_of(const Options &options)
{
    constexpr const char *select = R"sql(
        SELECT value,
               format('option "%s" of %s%s names "%s", which no longer exists', option,
                      coalesce(kind || ' "' || min(name) || '"', 'the archive'), ' and ' || nullif(count(*) - 1, 0) || ' more', value),
               format('Events wait until that name exists again, or you change the option with outbox.%s().',
                      coalesce('alter_' || kind, 'archive_to'))
          FROM (SELECT 'relay', name, options FROM outbox.relay
                UNION ALL SELECT 'inbox', name, options FROM outbox.inbox
                UNION ALL SELECT 'webhook', name, options FROM outbox.webhook WHERE $1 && '{role,transform}'
                UNION ALL SELECT NULL, NULL, options FROM outbox.archive) AS d (kind, name, options),
               unnest($1) AS option, LATERAL (SELECT options ->> option) AS v (value)
         WHERE value IS NOT NULL
         GROUP BY kind, option, value
        HAVING CASE WHEN option IN ('role', 'consumer') THEN value IN (SELECT rolname FROM pg_roles)
                    WHEN option = 'server' THEN value IN (SELECT srvname FROM pg_foreign_server)
                    WHEN option = 'table' THEN to_regclass(value) IS NOT NULL
                    ELSE (value, CASE option WHEN 'handler' THEN 'jsonb' ELSE 'jsonb, text' END)
                         IN (SELECT format('%s.%I', pronamespace::regnamespace, proname), oidvectortypes(proargtypes)
                               FROM pg_proc WHERE proargtypes[0] = 'jsonb'::regtype) END
         ORDER BY 2)sql";
    std::vector<Use> uses;
    if (options.empty() || creating_extension ||
        !pg::call([] { return OidIsValid(pg::extension_oid()) && OidIsValid(pg::table_oid("event")); }))
        return uses;
    log::as_owner([&] {
        for (const auto &[value, message, hint] : pg::select<std::string, std::string, std::string>(select, {options}))
            uses.push_back({value, message, hint});
    });
    return uses;
}

std::size_t bit_of(std::string_view role)
{
    return std::hash<std::string_view>()(role) % relay::RoleSet().size();
}

void warn_of_other_databases(const char *role)
{
    std::vector<Oid> databases;
    {
        const relay::RegistryLock lock;
        relay::for_each_slot(relay::WorkerKind::keeper, InvalidOid, [&](const relay::WorkerSlot &keeper, int) {
            if (keeper.key.database != MyDatabaseId && keeper.stored_roles.test(bit_of(role)))
                databases.push_back(keeper.key.database);
        });
    }
    for (const Oid database : databases)
        if (const char *name = pg::call([&] { return get_database_name(database); }))
            pg::warn(
                std::string("a destination in database \"") + name + "\" may name role \"" + role +
                    "\", which no longer exists",
                "Its events would wait. Check outbox.health() there, and change the option \"role\" or \"consumer\".");
}

void warn_of_vanished_roles(Node *statement)
{
    if (IsA(statement, RenameStmt) && castNode(RenameStmt, statement)->renameType == OBJECT_ROLE)
        warn_of_other_databases(castNode(RenameStmt, statement)->subname);
    const List *dropped = IsA(statement, DropRoleStmt) ? castNode(DropRoleStmt, statement)->roles : NIL;
    for (int i = 0; i < list_length(dropped); ++i)
        if (const char *role = list_nth_node(RoleSpec, dropped, i)->rolename)
            warn_of_other_databases(role);
}

} // namespace

bool may_take_name(Node *statement)
{
    if (IsA(statement, DropStmt)) {
        const ObjectType type = castNode(DropStmt, statement)->removeType;
        return type == OBJECT_FUNCTION || type == OBJECT_ROUTINE;
    }
    return IsA(statement, RenameStmt) || IsA(statement, AlterObjectSchemaStmt) || IsA(statement, DropRoleStmt);
}

const List *names_at_risk(Node *statement)
{
    List *warnings = NIL;
    for (const Use &use : uses_of(options_at_risk(statement)))
        pg::call([&] {
            auto *warning = static_cast<Warning *>(palloc(sizeof(Warning)));
            *warning = {pstrdup(use.message.c_str()), pstrdup(use.hint.c_str())};
            warnings = lappend(warnings, warning);
        });
    return warnings;
}

void warn_of_lost_names(Node *statement, const List *at_risk)
{
    const std::vector<Use> left = at_risk == NIL ? std::vector<Use>() : uses_of(options_at_risk(statement));
    for (int i = 0; i < list_length(at_risk); ++i)
        if (const auto *warning = static_cast<const Warning *>(list_nth(at_risk, i));
            std::ranges::find(left, warning->message, &Use::message) == left.end())
            pg::warn(warning->message, warning->hint);
    warn_of_vanished_roles(statement);
}

void publish_stored_roles()
{
    relay::RoleSet roles;
    for (const Use &use : uses_of(options_for(OBJECT_ROLE)))
        roles.set(bit_of(use.value));
    const relay::RegistryLock lock;
    relay::own_slot().stored_roles = roles;
}

} // namespace outbox::supervisor
