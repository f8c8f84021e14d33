#include "capture/advice/mirror_advice.hpp"

#include "capture/catalog/stored_rule.hpp"
#include "log/as_owner.hpp"
#include "log/write/append.hpp"
#include "pg/extension.hpp"
#include "pg/pending_update.hpp"
#include "pg/tables/lookup.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr const char *send_rows_hint = "Afterwards, send the rows with outbox.backfill().";
constexpr const char *remove_rows_hint =
    "Remove these rows from the copy too. A DELETE before this command would make events.";

// Unlike pg_partition_tree(), it keeps no lock that the command would have to upgrade.
constexpr const char *select_mirror_of_rows = R"sql(
    WITH RECURSIVE parts (part) AS (SELECT $1 UNION ALL SELECT inhrelid FROM parts JOIN pg_inherits ON inhparent = part)
    SELECT WHERE CASE WHEN EXISTS (SELECT FROM outbox.webhook
                                    WHERE options @> '{"mirror": true}' AND outbox.passes_webhook_filter(options, $2, $3, $4))
                      THEN EXISTS (SELECT FROM parts WHERE pg_relation_size(part) > 0) END)sql";

// A migration does not wait for maintenance of outbox.webhook.
bool has_mirrored_rows(const Rule &rule, Oid table)
{
    const Value &verb = rule.verb(Operation::insert);
    const char *event_type = psprintf("%s.%s", rule.prefix.text(), verb.count > 0 ? verb.text() : "snapshot");
    bool found = false;
    if (!pg::is_update_pending() && ConditionalLockRelationOid(pg::table_oid("webhook"), AccessShareLock))
        pg::entry([&] {
            log::as_owner([&] {
                found = !pg::select<>(select_mirror_of_rows,
                                      {table, event_type, rule.entity.text(), log::default_initiator_type})
                             .empty();
            });
        });
    return found;
}

// The rows of `changed` belong to the rules of `tracked`. If `column` is not null, only that column changes.
void warn_if_mirrored(List *tracked, Oid changed, const char *column, const char *hint)
{
    ListCell *cell = nullptr;
    foreach (cell, stored_rules(tracked)) {
        Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
        const char *name = get_rel_name(rule.table); // the table is not locked yet, so it may be gone
        if (name == nullptr || (column != nullptr && !rule.captures(column)))
            continue;
        complete_names(&rule, name);
        if (has_mirrored_rows(rule, changed))
            ereport(WARNING, errmsg("this change will not reach the mirror of table \"%s\"", name),
                    errdetail("A webhook keeps a copy of the table, but this command changes rows without events."),
                    errhint("%s", hint));
    }
}

void advise_on_removed_tables(List *names)
{
    List *tables = NIL;
    ListCell *cell = nullptr;
    foreach (cell, names)
        tables = lappend_oid(tables, pg::named_relation(lfirst(cell)));
    foreach (cell, tables)
        warn_if_mirrored(list_difference_oid(pg::partition_ancestors(lfirst_oid(cell)), tables), lfirst_oid(cell),
                         nullptr, remove_rows_hint);
}

bool fills_existing_rows(const ColumnDef &column)
{
    ListCell *cell = nullptr;
    foreach (cell, column.constraints)
        if (const ConstrType kind = lfirst_node(Constraint, cell)->contype;
            kind == CONSTR_DEFAULT || kind == CONSTR_IDENTITY || kind == CONSTR_GENERATED)
            return true;
    return false;
}

void advise_on_subcommand(Oid table, const AlterTableCmd &command)
{
    if (command.subtype == AT_AddColumn && fills_existing_rows(*castNode(ColumnDef, command.def)))
        warn_if_mirrored(list_make1_oid(table), table, castNode(ColumnDef, command.def)->colname, send_rows_hint);
    else if (command.subtype == AT_AttachPartition || command.subtype == AT_DetachPartition)
        warn_if_mirrored(lappend_oid(pg::partition_ancestors(table), table),
                         pg::named_relation(castNode(PartitionCmd, command.def)->name), nullptr,
                         command.subtype == AT_AttachPartition ? send_rows_hint : remove_rows_hint);
}

} // namespace

void warn_of_stale_mirrors(Node *command)
{
    ListCell *cell = nullptr;
    if (IsA(command, TruncateStmt))
        advise_on_removed_tables(castNode(TruncateStmt, command)->relations);
    else if (IsA(command, DropStmt) && castNode(DropStmt, command)->removeType == OBJECT_TABLE)
        advise_on_removed_tables(castNode(DropStmt, command)->objects);
    else if (const Oid table = IsA(command, AlterTableStmt)
                                   ? pg::named_relation(castNode(AlterTableStmt, command)->relation)
                                   : InvalidOid)
        foreach (cell, castNode(AlterTableStmt, command)->cmds)
            advise_on_subcommand(table, *lfirst_node(AlterTableCmd, cell));
}

} // namespace outbox::capture
