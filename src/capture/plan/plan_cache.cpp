#include "capture/plan/plan_cache.hpp"

#include "capture/lists/entity_plan.hpp"
#include "capture/lists/list_table.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "catalog/pg_trigger.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
}

namespace outbox::capture {

namespace {

struct CachedPlan {
    Oid trigger; // the hash key
    Oid table;
    MemoryContext context; // holds the plan
    CapturePlan *plan;
    bool stale;
};

HTAB *cached_plans;
std::uint64_t changes_seen; // reports of the server's caches, whatever they are about

bool depends_on(const CachedPlan &cached, Oid relation)
{
    return relation == InvalidOid || relation == cached.table || list_member_oid(cached.plan->relations, relation);
}

// Runs in the middle of anything: must not touch a catalog, nor free what may be in use.
template <typename F>
void mark_stale(F &&is_affected)
{
    changes_seen++;
    HASH_SEQ_STATUS scan;
    hash_seq_init(&scan, cached_plans);
    while (auto *cached = static_cast<CachedPlan *>(hash_seq_search(&scan)))
        if (is_affected(*cached) || cached->plan->broken_queries != nullptr) // anything may be the fix
            cached->stale = true;
}

void relation_changed(Datum, Oid relation)
{
    mark_stale([&](const CachedPlan &cached) { return depends_on(cached, relation); });
}

// A condition holds functions, and bodies of functions, as they were when it was compiled.
void function_changed(Datum, pg::compat::CacheId, uint32)
{
    mark_stale([](const CachedPlan &cached) { return cached.plan->condition != nullptr || cached.plan->has_lists; });
}

// The rule's SQL finds names by the names of schemas.
void schema_changed(Datum, pg::compat::CacheId, uint32)
{
    mark_stale([](const CachedPlan &cached) {
        return cached.plan->condition != nullptr || cached.plan->queries != nullptr || cached.plan->has_lists;
    });
}

// Which settings a type is written by depends on whether it has a cast to json.
void cast_changed(Datum, pg::compat::CacheId, uint32)
{
    mark_stale([](const CachedPlan &) { return true; });
}

void create_cache()
{
    HASHCTL control{};
    control.keysize = sizeof(Oid);
    control.entrysize = sizeof(CachedPlan);
    cached_plans = hash_create("outbox capture plans", 64, &control, HASH_ELEM | HASH_BLOBS);
    CacheRegisterRelcacheCallback(relation_changed, Datum{0});
    CacheRegisterSyscacheCallback(PROCOID, function_changed, Datum{0});
    CacheRegisterSyscacheCallback(OPEROID, function_changed, Datum{0});
    CacheRegisterSyscacheCallback(NAMESPACEOID, schema_changed, Datum{0});
    CacheRegisterSyscacheCallback(CASTSOURCETARGET, cast_changed, Datum{0});
}

// Lives on until the transaction ends.
void retire(CachedPlan *cached)
{
    MemoryContextSetParent(cached->context, TopTransactionContext);
    hash_search(cached_plans, &cached->trigger, HASH_REMOVE, nullptr);
}

// Plans of dropped tables go this way too.
void retire_stale_plans()
{
    HASH_SEQ_STATUS scan;
    hash_seq_init(&scan, cached_plans);
    while (auto *cached = static_cast<CachedPlan *>(hash_seq_search(&scan)))
        if (cached->stale)
            retire(cached);
}

CachedPlan *find(Oid trigger)
{
    return static_cast<CachedPlan *>(hash_search(cached_plans, &trigger, HASH_FIND, nullptr));
}

// A migration that holds the table of a list edits the rule without waiting for the writers of this table. So the rule
// is read again until all the tables that it names are locked.
Rule rule_under_locks(Rule rule, const Trigger &trigger, Relation table)
{
    for (const char *argument = trigger.tgargs[0];;) {
        rule.table = RelationGetRelid(table);
        rule.owner = table->rd_rel->relowner;
        for (const ListRule &list : rule.lists)
            (void)find_list_table(rule, list, AccessShareLock);
        const Trigger *now = find_trigger(table, trigger.tgname);
        if (now == nullptr || now->tgnargs != 1 || strcmp(now->tgargs[0], argument) == 0)
            return rule;
        argument = pstrdup(now->tgargs[0]);
        rule = parse_trigger_rule(*now);
    }
}

CapturePlan *compile_coalescing(Rule rule, const Trigger &trigger, Relation table)
{
    require_tracking_trigger(trigger);
    rule.table = table_of_rule(trigger, table);
    if (rule.table != RelationGetRelid(table))
        return compile_partition_plan(rule, table);
    rule = rule_under_locks(rule, trigger, table);
    CapturePlan *plan = nullptr;
    auto compile = [&] { plan = compile_trigger_rule(&rule, trigger, table); };
    // A failure is recorded for an entity, which takes the rest of the plan to find.
    ErrorData *error = rule.has_queries() && rule.on_failure.is("record") ? pg::attempt(compile) : nullptr;
    if (error != nullptr)
        rule.remove_queries();
    if (plan == nullptr)
        compile();
    plan->broken_queries = error;
    if (plan->has_lists)
        require_list_triggers(*plan->entity, RelationGetRelid(table));
    return plan;
}

CapturePlan *compile_for(const TriggerData *call, MemoryContext context)
{
    Rule rule = parse_trigger_rule(*call->tg_trigger);
    MemoryContext caller = MemoryContextSwitchTo(context);
    const Trigger &trigger = *call->tg_trigger;
    CapturePlan *plan = rule.coalesces() && TRIGGER_FOR_ROW(trigger.tgtype)
                            ? compile_coalescing(rule, trigger, call->tg_relation)
                            : compile_trigger_rule(&rule, trigger, call->tg_relation);
    MemoryContextSwitchTo(caller);
    return plan;
}

} // namespace

CapturePlan *find_plan(Oid trigger)
{
    if (cached_plans == nullptr)
        create_cache();
    const CachedPlan *cached = find(trigger);
    return likely(cached != nullptr && !cached->stale) ? cached->plan : nullptr;
}

CapturePlan *make_plan(const TriggerData *call)
{
    retire_stale_plans();
    const std::uint64_t changes_before = changes_seen;

    // The caller's context has it until it is complete: an error frees it.
    MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "outbox capture plan", ALLOCSET_SMALL_SIZES);
    CapturePlan *plan = compile_for(call, context);
    // Functions that the rule calls with constants have been called, and may have fired this trigger.
    if (CachedPlan *other = find(call->tg_trigger->tgoid))
        retire(other);

    auto *cached = static_cast<CachedPlan *>(hash_search(cached_plans, &call->tg_trigger->tgoid, HASH_ENTER, nullptr));
    MemoryContextSetParent(context, CacheMemoryContext);
    cached->table = RelationGetRelid(call->tg_relation);
    cached->context = context;
    cached->plan = plan;
    // The caller's lock keeps the table as the plan saw it for this call. The next one makes it again.
    cached->stale = changes_seen != changes_before;
    return plan;
}

} // namespace outbox::capture
