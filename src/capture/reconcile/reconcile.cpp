// outbox.reconcile(): emits the events of a tracked table that are missing. First those that are owed by
// outbox.capture_failure; then, with `since`, those of rows that say they were changed and that no event tells about
// (untold_rows.hpp). A row that is gone cannot be locked; what its last failure recorded is told then.
//
// All is done as the table's owner, whoever calls: types and the rule's SQL may run what the owner wrote.
//
// Server regime.
#include "capture/lists/entity_plan.hpp"
#include "capture/reconcile/known_events.hpp"
#include "capture/reconcile/owed_events.hpp"
#include "capture/plan/payload.hpp"
#include "capture/reconcile/reconciliation.hpp"
#include "capture/queue/commit_queue.hpp"
#include "capture/event/row_image.hpp"
#include "capture/event/tenants.hpp"
#include "capture/reconcile/told_row.hpp"
#include "capture/rule/citus.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/reconcile/untold_rows.hpp"
#include "capture/schema/contract.hpp"
#include "log/citus_nodes.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "pg/guard.hpp"

extern "C" {
#include "access/table.h"
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/datum.h"
}

namespace outbox::capture {

namespace {

// The rule says that nobody is to hear of such a row; but that it is gone, they must. What data_query has put in its
// place is another row.
void hide_unmet_row(const Reconciliation &run, const Change &change, TupleTableSlot *row, Emitted *emitted)
{
    if (!run.plan->tells_of_another && !meets_condition(*run.plan, row))
        emitted->event.payload = identity_payload(run.plan->identity, change.row);
}

// What the last failure recorded of it. Its end is no event if it counted as deleted before, or if the log has a later
// event of it for the same tenant. If the row has been in another tenant since, the rule's queries may show that.
bool make_of_gone(const Reconciliation &run, const KnownEvents &known, const OwedEvent &owed, TupleTableSlot *row,
                  TupleTableSlot *present, Emitted *emitted)
{
    const CapturePlan &plan = *run.plan;
    Change change = change_of_gone(plan, row);
    if ((owed.only_deleted && !find_change(plan, {.before = row}, &change)) || !make(run, change, emitted))
        return false;
    const bool has_tenants = plan.tenants.any() && plan.reports_removals;
    bool has_moved =
        has_tenants && present != nullptr && changed_tenants(plan, change.row, row_of(plan, present)).any();
    if (const log::EventId latest = latest_event(known, emitted->event.entity_id); latest.value > owed.last.value) {
        has_moved =
            has_tenants && other_tenants(context_of_event(latest).value_or(emitted->event), emitted->event).any();
        if (!has_moved)
            return false;
    }
    if (has_moved)
        emitted->event.payload = identity_payload(plan.identity, change.row);
    hide_unmet_row(run, change, row, emitted);
    return true;
}

// The row may have left the tenant for which its failure was recorded.
bool make_of_present(const Reconciliation &run, const Change &change, Jsonb *recorded, Emitted *emitted)
{
    const CapturePlan &plan = *run.plan;
    if (!make(run, change, emitted))
        return false;
    if (plan.tenants.any())
        mark_move_from(plan, context_of(plan, row_of(plan, row_of_image(run.table, recorded))), change.row,
                       &emitted->event);
    return true;
}

// A row that does not meet the condition counts as gone, as it does when it changes; and so does one that has left the
// entity that its failure was news of.
bool is_there(const Reconciliation &run, TupleTableSlot *present, Jsonb *recorded)
{
    if (present == nullptr || !meets_condition(*run.plan, present))
        return false;
    return !(run.plan->tells_of_another || run.plan->splits_key_changes) ||
           datum_image_eq(PointerGetDatum(entity_id_of(run, present)),
                          PointerGetDatum(entity_id_of(run, row_of_image(run.table, recorded))), false, -1);
}

void emit_owed(const Reconciliation &run, const KnownEvents &known, const OwedEvent &owed, Emitted *emitted)
{
    Jsonb *data = row_data_of(owed);
    TupleTableSlot *present = find_and_lock(run.lookup, data);
    // The trigger fired for the recorded row, but would not have published what the row has become.
    if (present != nullptr && !passes_when(*run.trigger, run.table, {.after = present}))
        present = row_of_image(run.table, data);
    const Operation operation = owed.inserted ? Operation::insert : Operation::update;
    emitted->reason = "failed";
    if (is_there(run, present, data)
            ? make_of_present(run, change_of_present(*run.plan, present, operation), data, emitted)
            : make_of_gone(run, known, owed, row_of_image(run.table, data), present, emitted))
        append(run, emitted);
    forget(owed);
}

// Returns how many events it has emitted.
std::int64_t reconcile_failures(Reconciliation *run)
{
    int owed_count = 0;
    const OwedEvent *owed = read_owed_events(RelationGetRelid(run->table), &owed_count);
    if (owed_count == 0)
        return 0;
    const auto *earliest = std::min_element(
        owed, owed + owed_count, [](const OwedEvent &a, const OwedEvent &b) { return a.last.value < b.last.value; });
    const KnownEvents known = read_known_events(run->plan->entity_type, earliest->last);
    std::int64_t count = 0;
    for (int i = 0; i < owed_count; i++) {
        const ErrorData *error =
            for_one_row(run, &count, [&](Emitted *emitted) { emit_owed(*run, known, owed[i], emitted); });
        if (error != nullptr)
            note_error(owed[i], *error);
    }
    return count;
}

Jsonb *mark()
{
    return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum("{\"outbox-reconciled\": true}")));
}

void report(const Reconciliation &run, std::int64_t owed, std::int64_t untold)
{
    ereport(NOTICE,
            errmsg("reconciled table \"%s\": events of recorded failures: " INT64_FORMAT
                   ", of rows changed without event: " INT64_FORMAT "; rows that failed: " INT64_FORMAT,
                   RelationGetRelationName(run.table), owed, untold, run.kept),
            run.first_error != nullptr ? errdetail("The first error: %s", run.first_error) : 0);
}

// The arguments since (null: only recorded failures), updated_at and created_at.
struct Arguments {
    const TimestampTz *since;
    const char *updated_at;
    const char *created_at;
};

// The search by time takes a row without an event in this log for a missed change. Even a shard's events may be in
// another log, because they stay behind when it moves. Only a local table of Citus never leaves the coordinator.
void require_events_on_this_node(const Trigger &trigger, Relation table)
{
    const Oid tracked = table_of_rule(trigger, table);
    const bool is_shard = is_shard_trigger(tracked, trigger.tgname);
    const CitusKind kind = citus_kind(is_shard ? table_of_shard(tracked) : tracked);
    const bool is_local = kind == CitusKind::local ? !is_citus_worker() : kind == CitusKind::none && !is_shard;
    if (!is_local && pg::entry(log::is_in_citus_cluster))
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("cannot reconcile table \"%s\" by time on Citus", RelationGetRelationName(table)),
                errdetail("Its events may be in the logs of other nodes, so delivered changes would look missed."),
                errhint("Send the changed rows with outbox.backfill() and its option \"where\", for each shard."));
}

// A table that was rewritten after the transaction's snapshot looks empty, and its rows would be reported as deleted.
void refuse_rewritten_tables(Relation table)
{
    ListCell *cell = nullptr;
    foreach (cell, IsolationUsesXactSnapshot() ? captured_tables(RelationGetRelid(table)) : NIL)
        if (pg::entry([&] {
                return !pg::select<>("SELECT FROM pg_class WHERE oid = $1 AND relfilenode <> pg_relation_filenode(oid)",
                                     {lfirst_oid(cell)})
                            .empty();
            }))
            ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                    errmsg("table \"%s\" has been rewritten since the snapshot of this transaction",
                           get_rel_name(lfirst_oid(cell))),
                    errhint("Retry the transaction."));
}

void reconcile(Relation table, const Arguments &arguments, ReturnSetInfo *result)
{
    const Trigger &trigger = main_trigger(table);
    if (arguments.since != nullptr)
        require_events_on_this_node(trigger, table);
    refuse_rewritten_tables(table);
    const pg::Caller context = enter_rule_context(owner_of_rule(trigger, table), catalog_only);
    SPI_connect();
    Rule rule{};
    Reconciliation run{
        .table = table,
        .trigger = &trigger,
        .plan = plan_of(trigger, table, &rule),
        .headers = mark(),
        .result = result,
        .row_memory = AllocSetContextCreate(CurrentMemoryContext, "outbox reconciled row", ALLOCSET_DEFAULT_SIZES)};
    if (const ErrorData *breach = current_breach(trigger, table))
        attach_breach(run.plan, table, *breach);
    warn_of_unread_children(RelationGetRelid(table), "outbox.reconcile()");
    warn_of_incomplete_lists(run.plan->entity);
    ChangedRows rows{};
    if (arguments.since != nullptr)
        rows = changed_rows(table, *arguments.since, arguments.updated_at, arguments.created_at);
    if (arguments.since != nullptr && run.plan->has_lists)
        add_list_changes(&rows, rule, *run.plan->entity, arguments.updated_at);
    run.lookup = prepare_lookup(table, *run.plan);
    const std::int64_t owed = reconcile_failures(&run);
    const std::int64_t untold = arguments.since != nullptr ? reconcile_changed_rows(&run, rows) : 0;
    report(run, owed, untold);
    SPI_finish();
    pg::leave_user_code(context);
}

// Our own trigger would keep the failures that are dealt with.
void refuse_replica_role()
{
    if (SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("cannot reconcile while session_replication_role is replica"),
                errdetail("outbox.capture_failure cannot be changed in this mode."),
                errhint("RESET session_replication_role first."));
}

} // namespace

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_reconcile)

Datum outbox_reconcile(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    enum : int { target, since, updated_at, created_at };

    pg::require_arguments(fcinfo, {"target"});
    capture::refuse_replica_role();
    if (!PG_ARGISNULL(since) && PG_ARGISNULL(updated_at))
        ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("argument \"updated_at\" must not be null"),
                errhint("Name the column that says when a row was changed, or give null for since."));
    pg::compat::init_materialized_srf(fcinfo);
    const TimestampTz from = PG_ARGISNULL(since) ? 0 : PG_GETARG_TIMESTAMPTZ(since);
    const auto column = [&](int argument) {
        return PG_ARGISNULL(argument) ? nullptr : text_to_cstring(PG_GETARG_TEXT_PP(argument));
    };
    (void)capture::flush_pending_events();
    Relation table = capture::open_tracked(PG_GETARG_OID(target));
    capture::reconcile(table,
                       {.since = PG_ARGISNULL(since) ? nullptr : &from,
                        .updated_at = column(updated_at),
                        .created_at = column(created_at)},
                       reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo));
    table_close(table, AccessShareLock);
    return Datum{0};
}
