#include "capture/rule/search_path.hpp"

#include "capture/json/leaf_types.hpp"

extern "C" {
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/varlena.h"
}

namespace outbox::capture {

namespace {

// False if the text is no list of names. Of an empty path, a text of blanks, the server makes an error later on.
bool split(const Rule &rule, List **schemas)
{
    return SplitIdentifierString(pstrdup(rule.search_path.text()), ',', schemas) && *schemas != NIL;
}

constexpr const char *own_schema = "$schema";

// A path that lacks the schema keeps its spelling.
const char *replace_schema(const Rule &rule, const char *from, const char *to)
{
    List *schemas = NIL;
    if (!split(rule, &schemas))
        return rule.search_path.text();
    StringInfo path = makeStringInfo();
    bool is_found = false;
    ListCell *cell = nullptr;
    foreach (cell, schemas) {
        const auto *name = static_cast<const char *>(lfirst(cell));
        is_found |= strcmp(name, from) == 0;
        appendStringInfo(path, "%s%s", path->len > 0 ? ", " : "",
                         quote_identifier(strcmp(name, from) == 0 ? to : name));
    }
    return is_found ? path->data : rule.search_path.text();
}

} // namespace

Rule with_relative_path(Rule rule)
{
    if (rule.search_path.count == 0)
        return rule;
    const char *path = replace_schema(rule, get_namespace_name(get_rel_namespace(rule.table)), own_schema);
    const bool is_default = strcmp(path, quote_identifier(own_schema)) == 0;
    rule.search_path = is_default ? Value{.given = rule.search_path.given} : single_value(path);
    return rule;
}

const char *absolute_path(const Rule &rule, const char *schema)
{
    return rule.search_path.count > 0 ? replace_schema(rule, own_schema, schema) : quote_identifier(schema);
}

void check_search_path(const Rule &rule)
{
    if (rule.search_path.count == 0)
        return;
    List *schemas = NIL;
    if (!split(rule, &schemas))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("value of rule key \"search_path\" is not valid"),
                errdetail("\"%s\" is not a list of schemas.", rule.search_path.text()),
                errhint("Separate names by commas, and put those with upper case or special characters in double "
                        "quotes; \"\" is the empty path."));
    // Whoever changes a row may have temporary objects; the rule's SQL runs as the table's owner.
    ListCell *cell = nullptr;
    foreach (cell, schemas)
        if (strncmp(static_cast<const char *>(lfirst(cell)), "pg_temp", strlen("pg_temp")) == 0)
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("rule key \"search_path\" names a temporary schema"),
                    errhint("Leave it out: temporary objects always come last."));
}

bool names_schema(const Rule &rule, const char *schema)
{
    List *schemas = NIL;
    if (rule.search_path.count == 0 || !split(rule, &schemas))
        return false;
    ListCell *cell = nullptr;
    foreach (cell, schemas) {
        const auto *name = static_cast<const char *>(lfirst(cell));
        if (strcmp(name, schema) == 0)
            return true;
        const char *owner = strcmp(name, "$user") == 0 ? GetUserNameFromId(rule.owner, true) : nullptr;
        if (owner != nullptr && strcmp(owner, schema) == 0)
            return true;
    }
    return false;
}

Oid namesake_in_path(const Rule &rule, Relation table)
{
    List *schemas = NIL;
    if (rule.search_path.count == 0 || !split(rule, &schemas))
        return InvalidOid;
    ListCell *cell = nullptr;
    foreach (cell, schemas) {
        const auto *name = static_cast<const char *>(lfirst(cell));
        if (const Oid found = get_relname_relid(RelationGetRelationName(table), get_namespace_oid(name, true));
            OidIsValid(found))
            return found != RelationGetRelid(table) ? found : InvalidOid;
    }
    return InvalidOid;
}

const char *effective_search_path(const Rule &rule, List *tables)
{
    List *types = NIL;
    ListCell *cell = nullptr;
    foreach (cell, tables)
        if (const Oid row_type = get_rel_type_id(lfirst_oid(cell)); OidIsValid(row_type))
            types = add_leaf_types(types, row_type);

    List *schemas = NIL;
    foreach (cell, types)
        if (const Oid type = lfirst_oid(cell); type >= FirstNormalObjectId && get_typtype(type) == TYPTYPE_BASE)
            schemas = list_append_unique_oid(
                schemas, GetSysCacheOid1(TYPEOID, Anum_pg_type_typnamespace, ObjectIdGetDatum(type)));

    const char *path = pstrdup(rule.search_path.text());
    if (rule.search_path.is("\"\""))
        return path;
    foreach (cell, schemas)
        if (const char *schema = get_namespace_name(lfirst_oid(cell));
            strncmp(schema, "pg_", 3) != 0 && !names_schema(rule, schema))
            path = psprintf("%s, %s", path, quote_identifier(schema));
    return path;
}

} // namespace outbox::capture
