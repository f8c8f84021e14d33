#include "capture/plan/table_source.hpp"

#include "capture/rule/inheritance.hpp"
#include "capture/rule/target.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "catalog/partition.h"
#include "catalog/pg_operator.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

// InvalidOid: there is none.
Oid owned_ancestor(Oid partition)
{
    ListCell *cell = nullptr;
    foreach (cell, get_partition_ancestors(partition))
        if (pg::compat::owns_table(lfirst_oid(cell), GetUserId()))
            return lfirst_oid(cell);
    return InvalidOid;
}

const char *through_parent(Relation partition, Oid parent)
{
    StringInfo columns = makeStringInfo();
    for (int i = 0; i < RelationGetNumberOfAttributes(partition); i++)
        if (Form_pg_attribute column = TupleDescAttr(RelationGetDescr(partition), i); !column->attisdropped)
            appendStringInfo(columns, "%s%s", columns->len > 0 ? ", " : "", quote_identifier(NameStr(column->attname)));
    const Oid oid = RelationGetRelid(partition);
    return psprintf("(SELECT %s FROM %s AS parent WHERE %s)", columns->data,
                    quote_qualified_identifier(get_namespace_name(get_rel_namespace(parent)), get_rel_name(parent)),
                    get_partition_qual_relid(oid) != nullptr ? pg_get_partconstrdef_string(oid, pstrdup("parent"))
                                                             : "true");
}

} // namespace

const char *from_item(Relation table, const char *alias)
{
    const Oid oid = RelationGetRelid(table);
    const Oid parent = pg::compat::owns_table(oid, GetUserId()) ? InvalidOid : owned_ancestor(oid);
    const char *only = captures_children(oid) ? "" : "ONLY ";
    if (OidIsValid(parent))
        return psprintf("%s AS %s", through_parent(table, parent),
                        quote_identifier(alias != nullptr ? alias : RelationGetRelationName(table)));
    return psprintf("%s%s %s", only, qualified_name(table), alias != nullptr ? quote_identifier(alias) : "");
}

const char *qualified_operator(Oid operator_oid)
{
    const Oid schema = GetSysCacheOid1(OPEROID, Anum_pg_operator_oprnamespace, ObjectIdGetDatum(operator_oid));
    if (!OidIsValid(schema))
        elog(ERROR, "cache lookup failed for operator %u", operator_oid);
    return psprintf("OPERATOR(%s.%s)", quote_identifier(get_namespace_name(schema)), get_opname(operator_oid));
}

} // namespace outbox::capture
