#include "capture/backfill/snapshot.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/event/new_event.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/search_path.hpp"
#include "log/utf8.hpp"
#include "pg/text_view.hpp"

#include <span>

extern "C" {
#include "access/table.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// A trigger and its rule, compiled for snapshots.
struct Source {
    const Trigger *trigger;
    Rule rule;
    CapturePlan *plan;
};

constexpr int insert = static_cast<int>(Operation::insert);

Source compile_source(const Trigger &trigger, Relation table)
{
    Source source{.trigger = &trigger};
    source.plan = plan_of(trigger, table, &source.rule);
    source.plan->verbs[insert] = "snapshot";
    source.plan->event_types[insert] = event_type_of(source.rule.prefix.text(), "snapshot");
    return source;
}

// Only the owner can store a rule with SQL. The search_path of any other rule may come from a role with TRIGGER.
const char *filter_path(Rule rule)
{
    if (!rule.has_sql())
        rule.search_path = single_value(quote_identifier(get_namespace_name(get_rel_namespace(rule.table))));
    return effective_search_path(rule, list_make1_oid(rule.table));
}

bool is_wanted(const Backfill &backfill, const log::NewEvent &event)
{
    const auto view = [](const text *value) {
        return value != nullptr ? std::optional(log::to_utf8(pg::view_of(value))) : std::nullopt;
    };
    return backfill.is_wanted({.event_type = view(event.event_type).value_or(""),
                               .entity_type = view(event.entity_type),
                               .workspace_id = view(event.workspace_id),
                               .project_id = view(event.project_id),
                               .initiator_type = view(event.initiator_type).value_or(log::default_initiator_type)});
}

// Calls visit(change, event) for each live row that an insert would publish. Rule queries have not run yet, so only an
// event without a variant can be filtered here.
template <typename F>
void for_each_event(const Backfill &backfill, const Source &source, Relation table, List *rows, F &&visit)
{
    CapturePlan *plan = source.plan;
    WhenClause when(*source.trigger, table);
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox snapshot", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(memory);
    ListCell *cell = nullptr;
    foreach (cell, rows) {
        CHECK_FOR_INTERRUPTS();
        MemoryContextReset(memory);
        const RowVersions inserted{.after = static_cast<TupleTableSlot *>(lfirst(cell))};
        Change change;
        log::NewEvent event;
        if (!when.passes(inserted) || !find_change(*plan, inserted, &change) || is_soft_deleted(*plan, change.row))
            continue;
        change.before_unknown = true;
        if (make_event(plan, change, table, Purpose::commit, &event) &&
            (source.rule.variant.count > 0 || is_wanted(backfill, event)))
            visit(change, event);
    }
    MemoryContextSwitchTo(caller);
    MemoryContextDelete(memory);
    when.end();
}

void emit_rows(const Backfill &backfill, const Source &source, Relation table, List *rows, Snapshots *result)
{
    CapturePlan *plan = source.plan;
    const pg::Caller context =
        enter_rule_context(plan->owner, plan->queries != nullptr ? plan->queries->search_path : catalog_only);
    // The batch reads in one snapshot, so all keys are locked first.
    if (plan->serialize)
        for_each_event(backfill, source, table, rows, [&](const Change &change, const log::NewEvent &event) {
            if (!try_lock_key(key_to_lock(*plan, change.row, event)))
                ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("could not obtain lock on an ordering key"));
        });
    QueryBatch batch;
    for_each_event(backfill, source, table, rows, [&](const Change &change, log::NewEvent &event) {
        if (event.payload == nullptr &&
            !(complete_event(plan, change, table, &batch, &event) && is_wanted(backfill, event)))
            return;
        event.headers = backfill.headers;
        result->last_event = log::append(event);
        result->emitted++;
    });
    batch.end();
    pg::leave_user_code(context);
}

void warn_of_ignored_when(const Trigger &trigger)
{
    if (when_needs_old_row(trigger))
        ereport(WARNING, errmsg("backfill ignores the WHEN clause of trigger \"%s\"", trigger.tgname),
                errdetail("The clause needs an old row."),
                errhint("To leave rows out, cancel the job and start one with the option \"where\"."));
}

} // namespace

Snapshots emit_snapshots(Backfill *backfill, int size)
{
    Relation table = try_table_open(backfill->table, RowShareLock);
    if (table == nullptr || owner_of_rule(main_trigger(table), table) != backfill->owner)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("table was dropped or has a new owner"), errhint("Start a new backfill."));
    backfill->reached_user_code = true;
    PushActiveSnapshot(GetTransactionSnapshot());
    List *triggers = describing_triggers(table);
    const std::span sources(static_cast<Source *>(palloc(sizeof(Source) * list_length(triggers))),
                            list_length(triggers));
    for (int i = 0; i < list_length(triggers); i++)
        sources[i] = compile_source(*static_cast<Trigger *>(list_nth(triggers, i)), table);
    if (std::ranges::any_of(sources, [](const Source &source) { return source.plan->serialize; }))
        size = std::min(size, single_key_limit());
    const Source &first = sources.front();
    if (size == 0) {
        warn_of_ignored_when(*first.trigger);
        warn_of_unread_children(backfill->table, "outbox.backfill()");
        warn_of_incomplete_lists(first.plan->entity);
    }

    Snapshots result{};
    if (sources.size() == 1) {
        result.event_type = first.rule.variant.count == 0 ? text_to_cstring(first.plan->event_types[insert]) : nullptr;
        result.entity_type = first.rule.entity.text();
    }
    MemoryContext caller = CurrentMemoryContext;
    SPI_connect();
    const pg::Caller context = enter_rule_context(backfill->owner, filter_path(first.rule));
    const Chunk chunk = lock_next_chunk(table, backfill->filter, size, &backfill->position);
    pg::leave_user_code(context);
    result.scanned = chunk.scanned;
    result.finished = chunk.scanned < size;
    for (const Source &source : sources)
        emit_rows(*backfill, source, table, chunk.rows, &result);
    for (const char **text : {&backfill->position.key, &backfill->position.after, &backfill->position.last})
        *text = *text != nullptr ? MemoryContextStrdup(caller, *text) : nullptr;
    SPI_finish();
    PopActiveSnapshot();
    table_close(table, NoLock);
    return result;
}

} // namespace outbox::capture
