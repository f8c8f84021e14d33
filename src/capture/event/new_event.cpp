#include "capture/event/new_event.hpp"

#include "capture/event/statement_tags.hpp"
#include "capture/event/tenants.hpp"
#include "pg/pending_update.hpp"
#include "capture/plan/initiator_settings.hpp"
#include "capture/plan/payload.hpp"
#include "capture/plan/payload_limit.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/value_context.hpp"
#include "capture/schema/contract.hpp"
#include "log/header_names.hpp"
#include "pg/text_view.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "utils/builtins.h"
#include "utils/guc.h"
}

namespace outbox::capture {

namespace {

// An empty setting cannot say this, because it also is what remains of an earlier SET LOCAL.
bool is_anonymous(const text *type)
{
    if (type == nullptr || pg::view_of(type) == log::default_initiator_type)
        return false;
    const char *value = GetConfigOption("outbox.initiator_anonymous", true, false);
    bool is_on = false;
    return value != nullptr && parse_bool(value, &is_on) && is_on;
}

void set_initiator(const Initiator &initiator, log::NewEvent *event)
{
    event->initiator_id = initiator.id;
    event->initiator_type = initiator.type;
}

void set_context(const CapturePlan &plan, const Change &change, Relation table, Purpose purpose, log::NewEvent *event)
{
    event->entity_id = entity_id_of(plan, change.row, table);
    event->ordering_key = key_text(plan.ordering_key, change.row);
    event->workspace_id = first_text(plan.workspace_id, change.row);
    event->project_id = first_text(plan.project_id, change.row);
    mark_if_moved(plan, change, event);
    set_initiator(initiator_of(plan, plan.initiator_id, change.latest, purpose), event);
}

bool ask_queries(const CapturePlan &plan, const Change &change, Relation table, QueryBatch *batch, log::NewEvent *event,
                 Answers *answers)
{
    if (!answer(plan.queries, change, batch, answers))
        return false;
    if (answers->variant != nullptr && VARSIZE_ANY_EXHDR(answers->variant) > 0)
        event->event_type =
            event_type_of(text_to_cstring(answers->variant), plan.verbs[static_cast<int>(change.operation)]);
    if (plan.tenants.any())
        keep_answers_in_tenant(plan, change, table, batch, answers, event);
    return true;
}

void set_payload(CapturePlan *plan, const Change &change, Answers *answers, Relation table, Purpose purpose,
                 log::NewEvent *event)
{
    if (plan->has_lists)
        answers->lists = lists_of(*plan, change, purpose);
    const Payload payload = limited_payload(plan, change, answers, table);
    event->payload = payload.json;
    if (answers != nullptr && unlikely(answers->of_arrival != nullptr)) {
        answers->of_arrival->lists = answers->lists;
        set_payload_of_arrival(limited_payload(plan, change, answers->of_arrival, table).json, event);
    }
    if (unlikely(payload.truncated) && purpose != Purpose::preview)
        stats::count_capture(RelationGetRelid(table), stats::CaptureCount::oversized);
}

} // namespace

text *entity_id_of(const CapturePlan &plan, const Row &row, Relation table)
{
    for (int i = 0; i < plan.entity_id.count; i++) {
        const Column &column = plan.entity_id.columns[i];
        if (unlikely(row.is_null(column)))
            ereport(ERROR, errcode(ERRCODE_NOT_NULL_VIOLATION),
                    errmsg("column \"%s\" of table \"%s\" is null, but identifies the row in its event",
                           NameStr(TupleDescAttr(RelationGetDescr(table), column.index)->attname),
                           RelationGetRelationName(table)),
                    errhint("Make the column NOT NULL, or give the rule another \"entity_id\"."));
    }
    return key_text(plan.entity_id, row);
}

KeyValues key_values_of(const CapturePlan &plan, const Row &row)
{
    KeyValues key{};
    for (int i = 0; i < plan.entity_id.count; i++)
        key[i] = row.value(plan.entity_id.columns[i]);
    return key;
}

KeyHash entity_key_of(const CapturePlan &plan, const Row &row)
{
    const ValueContext values(plan);
    const text *identity = identity_of(plan.entity->key, key_values_of(plan, row));
    values.leave();
    return key_of(plan.entity_type, pg::view_of(identity));
}

KeyHash key_to_lock(const CapturePlan &plan, const Row &row, const log::NewEvent &event)
{
    return plan.coalesces ? entity_key_of(plan, row) : key_of(event);
}

Initiator initiator_of(const CapturePlan &plan, const ColumnList &columns, const Row &row, Purpose purpose)
{
    Initiator initiator{.id = value_of_settings(plan.initiator_id_settings),
                        .type = value_of_settings(plan.initiator_type_settings)};
    if (initiator.id != nullptr || is_anonymous(initiator.type))
        return initiator;
    if (reads_tags() && purpose != Purpose::reconcile)
        initiator.id = tagged_initiator();
    if (initiator.id == nullptr)
        initiator.id = first_text(columns, row);
    return initiator;
}

const ListMembers *lists_of(const CapturePlan &plan, const Change &change, Purpose purpose)
{
    using Shown = ListRequest::Shown;
    const Shown if_present = change.old_row == nullptr ? Shown::current : Shown::both;
    const ListRequest request{.shown = change.new_row == nullptr ? Shown::previous : if_present,
                              .edits = change.list_edits,
                              .edits_are_stored = purpose != Purpose::preview,
                              .payload_limit = payload_limit(plan)};
    auto *lists = new (palloc(sizeof(ListMembers)))
        ListMembers(read_lists(*plan.entity, key_values_of(plan, change.row), request));
    if (change.previous_lists != nullptr)
        appendStringInfoString(&lists->previous, change.previous_lists);
    return lists;
}

bool make_event(CapturePlan *plan, const Change &change, Relation table, Purpose purpose, log::NewEvent *event)
{
    *event = {};
    event->event_type = plan->event_types[static_cast<int>(change.operation)];
    if (event->event_type == nullptr)
        return false;
    event->entity_type = plan->entity_type;
    event->schema_version = plan->schema_version;
    if (change.operation == Operation::truncate) {
        set_initiator(initiator_of(*plan, {}, {}), event);
        event->payload = empty_payload();
        if (plan->tenants.any() && !pg::is_update_pending()) // only today's catalog tells whether it is partial
            mark_tenants(log::tenants_header, plan->tenants, event);
        return true;
    }

    if (unlikely(plan->breach != nullptr))
        check_breach(*plan, change);
    const ValueContext values(*plan);
    set_context(*plan, change, table, purpose, event);
    if (plan->serialize && (purpose == Purpose::log || purpose == Purpose::reconcile))
        lock_key(key_to_lock(*plan, change.row, *event));
    bool found = true;
    if (plan->queries == nullptr && !plan->has_lists) {
        set_payload(plan, change, nullptr, table, purpose, event);
    } else if (purpose != Purpose::commit) {
        if (purpose != Purpose::preview)
            event->id = log::take_id(); // before it reads: what is committed meanwhile has a later one
        Answers answers{};
        if (plan->queries != nullptr) {
            const pg::Caller context = enter_rule_context(plan->owner, plan->queries->search_path);
            found = ask_queries(*plan, change, table, nullptr, event, &answers);
            pg::leave_user_code(context);
        }
        if (found)
            set_payload(plan, change, &answers, table, purpose, event);
    }
    values.leave();
    return found;
}

bool complete_event(CapturePlan *plan, const Change &change, Relation table, QueryBatch *batch, log::NewEvent *event)
{
    Answers answers{};
    if (plan->queries != nullptr && !ask_queries(*plan, change, table, batch, event, &answers))
        return false;
    const ValueContext values(*plan);
    set_payload(plan, change, &answers, table, Purpose::commit, event);
    values.leave();
    return true;
}

} // namespace outbox::capture
