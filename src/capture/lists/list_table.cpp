#include "capture/lists/list_table.hpp"

#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "capture/rule/target.hpp"
#include "pg/extension.hpp"

extern "C" {
#include "access/relation.h"
#include "catalog/namespace.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "nodes/makefuncs.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"
}

namespace outbox::capture {

RangeVar *name_of_list_table(const ListRule &list)
{
    const char *name = list.table.text();
    return strpbrk(name, ".\"") == nullptr ? makeRangeVar(nullptr, pstrdup(name), -1)
                                           : makeRangeVarFromNameList(textToQualifiedNameList(cstring_to_text(name)));
}

Oid find_list_table(const Rule &rule, const ListRule &list, LOCKMODE mode)
{
    const RangeVar *name = name_of_list_table(list);
    const char *schema = get_namespace_name(get_rel_namespace(rule.table));
    if (schema == nullptr) // another session has dropped the table
        return InvalidOid;
    const pg::Caller context = enter_rule_context(rule.owner, absolute_path(rule, schema));
    const Oid table = RangeVarGetRelid(name, mode, true);
    pg::leave_user_code(context);
    return table;
}

Relation open_list_table(const Rule &rule, const ListRule &list)
{
    const Oid oid = find_list_table(rule, list, AccessShareLock);
    if (!OidIsValid(oid))
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_TABLE),
                errmsg("table \"%s\" of list \"%s\" does not exist", list.table.text(), list.name),
                errhint("Names are case-sensitive, and need a schema unless the rule's \"search_path\" has it. If the "
                        "table is gone, remove the list with outbox.alter_rule()."));
    Relation table = relation_open(oid, NoLock);
    check_capturable(table);
    return table;
}

Rule condition_rule(const Rule &rule, const ListRule &list, Oid table)
{
    return {.table = table, .owner = rule.owner, .condition = list.condition, .search_path = rule.search_path};
}

List *list_triggers(Relation table)
{
    const Oid function = pg::function_oid(list_trigger_function);
    const TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);
    List *found = NIL;
    for (int i = 0; triggers != nullptr && i < triggers->numtriggers; i++)
        if (Trigger *trigger = &triggers->triggers[i];
            trigger->tgfoid == function && OidIsValid(trigger->tgconstrrelid))
            found = lappend(found, trigger);
    return found;
}

const Trigger *find_list_trigger(Relation table, Oid parent)
{
    ListCell *cell = nullptr;
    foreach (cell, list_triggers(table))
        if (const auto *trigger = static_cast<Trigger *>(lfirst(cell)); trigger->tgconstrrelid == parent)
            return trigger;
    return nullptr;
}

const char *hint_for_untracked(Relation table, const char *usual)
{
    const List *triggers = list_triggers(table);
    return triggers == NIL ? usual
                           : psprintf("It holds a list of table \"%s\". Call the function for that table.",
                                      get_rel_name(static_cast<Trigger *>(linitial(triggers))->tgconstrrelid));
}

void refuse_lists_of_hypertable(Oid hypertable)
{
    ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
            errmsg("hypertable \"%s\" cannot have or hold a list", get_rel_name(hypertable)),
            errdetail("A rule with lists reads the stored rows, which TimescaleDB compresses and drops without firing "
                      "triggers."),
            errhint("Remove the list from the rule. Read the rows with a query in \"enrich\", or track both tables."));
    pg_unreachable();
}

} // namespace outbox::capture
