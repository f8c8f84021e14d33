#include "capture/adopt/adopt.hpp"

#include "capture/adopt/adoption.hpp"
#include "capture/adopt/column_map.hpp"
#include "capture/adopt/row_reader.hpp"
#include "capture/adopt/table_code.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/own_ddl.hpp"
#include "capture/rule/rule.hpp"
#include "capture/rule/target.hpp"
#include "capture/rule/trigger_modes.hpp"
#include "log/log_owner.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/option_sql.hpp"
#include "pg/query.hpp"

extern "C" {
#include "access/relation.h"
#include "access/sysattr.h"
#include "catalog/partition.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "rewrite/rowsecurity.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

#include <span>

namespace outbox::capture {

namespace {

// Adoption sets the markers of each new row before it is stored, which the table may never have allowed for an INSERT.

constexpr const char *unmap_hint =
    R"(Unmap the marker, such as with "columns": {"status": null} or {"processed_at": null}, and stop the poller first.)";

// Sets of columns are those of pull_varattnos().
int member_of(int attribute_number)
{
    return attribute_number - FirstLowInvalidHeapAttributeNumber;
}

Bitmapset *columns_in(Expr *expression)
{
    Bitmapset *columns = nullptr;
    pull_varattnos(reinterpret_cast<Node *>(expression), 1, &columns);
    return columns;
}

// A new row, as far as it is known: its markers, and the columns with a constant default that no event field uses.
struct NewRow {
    TupleTableSlot *slot;
    Bitmapset *markers;
    Bitmapset *known;
};

// Null: the value is not known.
const Const *initial_value(Relation table, const ColumnMap &map, Form_pg_attribute column)
{
    const auto is_column = [&](const char *name) {
        return name != nullptr && strcmp(name, NameStr(column->attname)) == 0;
    };
    if (column->attisdropped || std::ranges::any_of(map.columns, is_column))
        return nullptr;
    Node *initial = eval_const_expressions(nullptr, build_column_default(table, column->attnum));
    return initial != nullptr && IsA(initial, Const) ? castNode(Const, initial) : nullptr;
}

NewRow new_row(Relation table, const ColumnMap &map)
{
    TupleDesc columns = CreateTupleDescCopy(RelationGetDescr(table));
    NewRow row{.slot = MakeSingleTupleTableSlot(columns, &TTSOpsHeapTuple)};
    auto *values = static_cast<Datum *>(palloc0(sizeof(Datum) * columns->natts));
    auto *nulls = static_cast<bool *>(palloc(columns->natts));
    for (int i = 0; i < columns->natts; i++) {
        const Const *value = initial_value(table, map, TupleDescAttr(columns, i));
        nulls[i] = value == nullptr || value->constisnull;
        if (value != nullptr) {
            values[i] = value->constvalue;
            row.known = bms_add_member(row.known, member_of(i + 1));
        }
    }
    for (const ColumnMap::Field marker : ColumnMap::markers)
        if (const char *name = map.columns[marker])
            row.markers = bms_add_member(row.markers, member_of(find_column(columns, name) + 1));
    row.known = bms_add_members(row.known, row.markers);
    HeapTuple marked =
        RowReader(map, columns).marked(heap_form_tuple(columns, values, nulls), columns, map.processed_status);
    ExecStoreHeapTuple(marked, row.slot, false);
    return row;
}

bool allows(Expr *condition, const NewRow &row)
{
    EState *state = CreateExecutorState();
    ExprContext *context = GetPerTupleExprContext(state);
    context->ecxt_scantuple = row.slot;
    const bool allowed = ExecCheck(ExecPrepareCheck(lappend(NIL, condition), state), context);
    FreeExecutorState(state);
    return allowed;
}

void warn_of(const char *kind, const char *name, Relation table)
{
    ereport(WARNING,
            errmsg("%s \"%s\" may reject inserts into table \"%s\"", kind, name, RelationGetRelationName(table)),
            errdetail("It depends on a marker, and new rows are now stored as processed."),
            errhint("Try the application's INSERT. outbox.untrack() undoes the adoption."));
}

void check_constraint(const ConstrCheck &constraint, Relation table, const NewRow &row, bool warn)
{
    bool doubtful = false;
    ListCell *cell = nullptr;
    Node *check = pg::expand_virtual(static_cast<Node *>(stringToNode(constraint.ccbin)), table);
    foreach (cell, make_ands_implicit(reinterpret_cast<Expr *>(check))) {
        auto *condition = static_cast<Expr *>(lfirst(cell));
        if (!bms_overlap(columns_in(condition), row.markers))
            continue;
        if (!bms_is_subset(columns_in(condition), row.known))
            doubtful = true;
        else if (!allows(condition, row))
            ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("check constraint \"%s\" of table \"%s\" rejects new rows that are marked as processed",
                           constraint.ccname, RelationGetRelationName(table)),
                    errhint("Change the constraint, or any \"processed_status\". %s", unmap_hint));
    }
    if (doubtful && warn)
        warn_of("check constraint", constraint.ccname, table);
}

void warn_of_keys_and_policies(Relation table, const NewRow &row)
{
    ListCell *cell = nullptr;
    foreach (cell, static_cast<List *>(copyObjectImpl(RelationGetFKeyList(table))))
        if (const auto *key = lfirst_node(ForeignKeyCacheInfo, cell);
            pg::is_enforced(*key) && std::any_of(key->conkey, key->conkey + key->nkeys, [&](AttrNumber number) {
                return bms_is_member(member_of(number), row.markers);
            }))
            warn_of("foreign key", get_constraint_name(key->conoid), table);
    foreach (cell, table->rd_rsdesc != nullptr ? table->rd_rsdesc->policies : NIL)
        if (const auto *policy = static_cast<RowSecurityPolicy *>(lfirst(cell));
            (policy->polcmd == '*' || policy->polcmd == ACL_INSERT_CHR) &&
            bms_overlap(columns_in(policy->with_check_qual != nullptr ? policy->with_check_qual : policy->qual),
                        row.markers))
            warn_of("policy", policy->policy_name, table);
}

void check_table(Relation table, const ColumnMap &map, bool warn)
{
    const NewRow row = new_row(table, map);
    if (has_partition_attrs(table, row.markers, nullptr))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table \"%s\" is partitioned by a column that marks rows as processed",
                       RelationGetRelationName(table)),
                errdetail("A trigger cannot move a new row to another partition."), errhint("%s", unmap_hint));
    if (const TupleConstr *constraints = CreateTupleDescCopyConstr(RelationGetDescr(table))->constr)
        for (const ConstrCheck &constraint : std::span(constraints->check, constraints->num_check))
            if (pg::is_enforced(constraint))
                check_constraint(constraint, table, row, warn);
    if (warn)
        warn_of_keys_and_policies(table, row);
}

// Raises an error if the table or one of its partitions would reject a marked row. With `warn`, also reports the
// constraints and policies for which that depends on the row. Checks run as the table's owner.
void check_markers(Oid table, const ColumnMap &map, bool warn)
{
    if (!map.has_marker())
        return;
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation relation = relation_open(lfirst_oid(cell), AccessShareLock);
        const pg::Caller caller = enter_table_code(table);
        check_table(relation, map, warn && lfirst_oid(cell) == table);
        pg::leave_user_code(caller);
        relation_close(relation, NoLock);
    }
}

// A tool may have replaced the trigger by one with other arguments.
std::optional<ColumnMap> earlier_map(Relation table)
{
    const Oid function = pg::function_oid("adopted_row"); // first, because a lookup can rebuild the table's triggers
    const Trigger *trigger = find_trigger(table, adopt_trigger_name);
    if (trigger == nullptr || trigger->tgfoid != function)
        return std::nullopt;
    return ColumnMap::of_trigger(*trigger);
}

// The lock also keeps out a poller's SELECT FOR UPDATE.
Adoption lock_and_examine(Oid oid)
{
    relation_close(open_target(oid), AccessShareLock);
    if (!pg::compat::owns_table(oid, GetUserId()))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(oid));
    Relation table = relation_open(oid, ExclusiveLock);
    if (find_trigger(table, row_trigger_name) != nullptr)
        ereport(ERROR, errcode(ERRCODE_DUPLICATE_OBJECT), errmsg("table \"%s\" is already tracked", get_rel_name(oid)),
                errhint("Call outbox.untrack() and repeat this call in one transaction, so that no change is missed."));
    const Adoption adoption{{oid, qualified_name(table), CreateTupleDescCopyConstr(RelationGetDescr(table)),
                             ColumnMap::guess(RelationGetDescr(table))},
                            find_trigger(table, adopt_trigger_name) != nullptr,
                            earlier_map(table)};
    relation_close(table, NoLock);
    return adoption;
}

void advise(const Adoption &adoption)
{
    if (!adoption.map.has_marker() && !adoption.carry_over && !adoption.is_repeated)
        ereport(NOTICE, errmsg("existing rows are not sent, because no column marks them as processed"),
                errhint("Map \"processed_at\", \"processed\" or \"status\" in \"columns\", or send all rows with "
                        "\"carry_over\": true."));
    if (adoption.map.columns[ColumnMap::event_id] == nullptr)
        ereport(NOTICE, errmsg("events get new IDs, because no column of type uuid was found"),
                errhint("If a column holds UUIDs, map \"event_id\" in \"columns\"."));
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (const char *name = ColumnMap::name_of(field);
            adoption.map.columns[field] == nullptr && std::ranges::count(ColumnMap::markers, field) == 0 &&
            find_column(adoption.columns, name) >= 0 && find_stored_column(adoption.columns, name) < 0)
            ereport(NOTICE, errmsg("events will not use the virtual column \"%s\"", name),
                    errhint("To use it, add \"columns\": {\"%s\": \"%s\"}.", name, name));
    warn_of_silent_children(adoption.table);
}

// As the extension's owner, so that the grant of outbox.adopt() is enough.
void create_triggers(const Adoption &adoption)
{
    const log::CallerIdentity caller = log::become_log_owner();
    for (const auto &[name, timing] : {std::pair(adopt_trigger_name, "AFTER"), std::pair(mark_trigger_name, "BEFORE")})
        replace_trigger(
            psprintf(
                "CREATE OR REPLACE TRIGGER %s %s INSERT ON %s FOR EACH ROW EXECUTE FUNCTION outbox.adopted_row(%s)",
                quote_identifier(name), timing, adoption.name, adoption.map.trigger_arguments()),
            adoption.table, name, Disabled::enable);
    log::become_caller(caller);
}

// Returns the number of rows that it has sent.
std::int64_t settle_backlog(Adoption adoption)
{
    if (adoption.order == NIL)
        adoption.order = insertion_order(adoption.table, adoption.map);
    if (adoption.carry_over.value_or(adoption.map.has_marker() && !adoption.is_repeated)) {
        const std::int64_t sent = carry_over(adoption);
        const bool deduplicates = adoption.map.deduplicate && (!adoption.earlier || adoption.earlier->deduplicate);
        if (sent > 0 && adoption.is_repeated && !deduplicates)
            ereport(WARNING, errmsg("rows of table \"%s\" may be sent a second time", get_rel_name(adoption.table)),
                    errdetail("Without deduplication, rows that were sent earlier are not recognized."),
                    errhint("To avoid that, roll back and omit \"carry_over\"."));
        return sent;
    }
    if (const std::int64_t pending = adoption.map.has_marker() && !adoption.carry_over ? count_pending(adoption) : 0)
        ereport(WARNING,
                errmsg_plural(INT64_FORMAT " pending row of table \"%s\" is not sent",
                              INT64_FORMAT " pending rows of table \"%s\" are not sent", pending, pending,
                              get_rel_name(adoption.table)),
                errdetail("The table was adopted before, so its triggers may have sent rows without marking them."),
                errhint("Mark the rows that were sent, and call outbox.adopt() with \"carry_over\": true."));
    return 0;
}

// C++ regime. The options that a call could reset without an error, as the JSON that a foreign table stores.
std::string options_of(const ColumnMap &map)
{
    return "{\"columns\":" + describe_columns(map, Unmapped::null) + (map.deduplicate ? "" : ",\"deduplicate\":false") +
           (map.keep_rows ? "" : ",\"keep_rows\":false") + "}";
}

// C++ regime. Returns the result as JSON.
std::string adopt(Adoption adoption, const std::string &options)
{
    configure_adoption(adoption, options);
    if (adoption.max_poll_delay)
        throw relay::OptionError("option \"max_poll_delay\" applies only to a foreign table",
                                 "Omit it: a local table is not polled.");
    if (adoption.credentials_command != nullptr)
        throw relay::OptionError("option \"credentials_command\" applies only to a foreign table",
                                 "Omit it: a local table needs no password.");
    if (adoption.keep_for || adoption.map.columns[ColumnMap::transaction_id] != nullptr)
        throw relay::OptionError(R"(option "keep_for" and field "transaction_id" apply only to a foreign table)",
                                 "Omit them: the event of a local row is written in the row's own transaction.");
    warn_of_unmapped_schedule(adoption);
    if (adoption.earlier)
        warn_of_reset_options(adoption, options, options_of(*adoption.earlier));
    const std::int64_t rows = pg::call([&] {
        check_markers(adoption.table, adoption.map, true);
        advise(adoption);
        create_triggers(adoption);
        return settle_backlog(adoption);
    });
    return "{\"carried_over\":" + std::to_string(rows) +
           ",\"columns\":" + describe_columns(adoption.map, Unmapped::omit) + "}";
}

} // namespace

Datum adopt_table(FunctionCallInfo fcinfo)
{
    pg::require_arguments(fcinfo, {"target", "options"});
    pg::require_new_snapshots("outbox.adopt", "Rows inserted after the transaction's snapshot would be lost.");
    const Adoption adoption = lock_and_examine(PG_GETARG_OID(0));
    return pg::entry([&] {
        return relay::with_sql_errors([&] { return pg::jsonb_result(adopt(adoption, pg::jsonb_argument(fcinfo, 1))); });
    });
}

bool end_adoption(Oid table)
{
    Relation relation = open_target(table);
    const char *name = qualified_name(relation);
    // Either trigger may have been lost. The second one alone would mark rows as sent that make no event.
    const bool adopted =
        OidIsValid(trigger_oid(relation, adopt_trigger_name)) || OidIsValid(trigger_oid(relation, mark_trigger_name));
    relation_close(relation, AccessShareLock);
    if (!adopted)
        return false;
    for (const char *trigger : {adopt_trigger_name, mark_trigger_name})
        run_own_ddl(psprintf("DROP TRIGGER IF EXISTS %s ON %s", quote_identifier(trigger), name));
    return true;
}

void guard_adoption(Oid relation)
{
    if (!OidIsValid(get_trigger_oid(relation, adopt_trigger_name, true)))
        return;
    Relation table = relation_open(relation, AccessShareLock);
    if (const ErrorData *error = pg::attempt([&] {
            const ColumnMap map = ColumnMap::of_trigger(*find_trigger(table, adopt_trigger_name));
            map.check(RelationGetDescr(table));
            check_markers(relation, map, false);
        }))
        ereport(ERROR, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
                errmsg("this change would break the adopted table \"%s\"", get_rel_name(relation)),
                errdetail("Inserts would raise: %s.", error->message),
                errhint("In one transaction, call outbox.untrack(), make the change, and call outbox.adopt() again "
                        "with its options."));
    relation_close(table, AccessShareLock);
}

} // namespace outbox::capture
