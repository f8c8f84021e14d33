#include "capture/rule/exposed_columns.hpp"

extern "C" {
#include "access/relation.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

void warn_of_exposed_columns(Relation table, const Rule &current, const Rule &rule)
{
    StringInfoData exposed;
    initStringInfo(&exposed);
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        const char *name = NameStr(column->attname);
        if (rule.publishes(column) && !current.publishes(name))
            appendStringInfo(&exposed, "%s%s", exposed.len > 0 ? ", " : "", quote_identifier(name));
    }
    if (exposed.len > 0)
        ereport(WARNING,
                errmsg("new rule of table \"%s\" publishes previously hidden columns: %s",
                       RelationGetRelationName(table), exposed.data),
                errhint("Name them in \"exclude\" or \"mask\" to keep them hidden. outbox.track() replaces the whole "
                        "rule; outbox.alter_rule() replaces single keys."));
}

bool is_generated_from_hidden(const Rule &rule, const char *column)
{
    const AttrNumber number = get_attnum(rule.table, column);
    if (number <= 0 || get_attgenerated(rule.table, number) == '\0')
        return false;
    Relation table = relation_open(rule.table, AccessShareLock);
    List *inputs = pull_var_clause(build_column_default(table, number), 0);
    relation_close(table, AccessShareLock);
    ListCell *cell = nullptr;
    foreach (cell, inputs)
        if (!rule.publishes(get_attname(rule.table, lfirst_node(Var, cell)->varattno, false)))
            return true;
    return false;
}

} // namespace outbox::capture
