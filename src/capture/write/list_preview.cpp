#include "capture/write/list_preview.hpp"

#include "capture/event/new_event.hpp"
#include "capture/plan/payload_limit.hpp"
#include "capture/plan/tracked_table.hpp"
#include "capture/queue/entity_change.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/write/row_changes.hpp"

extern "C" {
#include "access/relation.h"
}

namespace outbox::capture {

namespace {

struct Entity {
    std::string_view identity;
    std::string_view key;
    Initiator initiator;
    std::span<ListEdit> edits;
};

pg::Vector<Entity> changed_entities(const CapturePlan &plan, Oid table, const RowVersions &rows)
{
    const std::span<ListPlan> lists = plan.entity->lists;
    pg::Vector<Entity> entities;
    for (std::size_t i = 0; i < lists.size(); i++) {
        const ListPartition *partition = find_partition(lists[i], table);
        const RowChange change = partition != nullptr ? list_change(plan, lists[i], *partition, rows) : RowChange{};
        change.for_each_side([&](const RowChange::Side &side, int sign) {
            Entity *entity = std::ranges::find(entities, side.identity, &Entity::identity);
            if (entity == entities.end())
                entity = entities.push_back(
                    {side.identity, side.key, change.initiator, pg::make_array<ListEdit>(lists.size())});
            entity->edits[i].add(side.content, sign, payload_limit(plan));
        });
    }
    return entities;
}

} // namespace

pg::Vector<log::NewEvent> preview_list_change(Oid parent, Relation table, const RowVersions &rows)
{
    Relation relation = open_tracked(parent);
    const Trigger &trigger = main_trigger(relation);
    const pg::Caller context = enter_rule_context(owner_of_rule(trigger, relation), catalog_only);
    CapturePlan *plan = plan_of(trigger, relation);
    pg::Vector<log::NewEvent> events;
    for (const Entity &entity :
         plan->has_lists ? changed_entities(*plan, RelationGetRelid(table), rows) : pg::Vector<Entity>()) {
        TupleTableSlot *row =
            find_entity_row(*plan, entity.key, MakeSingleTupleTableSlot(plan->entity->columns, &TTSOpsHeapTuple));
        Change change;
        change.list_edits = entity.edits;
        log::NewEvent event;
        if (row == nullptr || !find_net_change(*plan, {.before = row, .after = row}, true, &change) ||
            !make_event(plan, change, relation, Purpose::preview, &event))
            continue;
        event.initiator_id = entity.initiator.id;
        events.push_back(event);
    }
    pg::leave_user_code(context);
    relation_close(relation, AccessShareLock);
    return events;
}

} // namespace outbox::capture
