#include "replica/rule_inputs.hpp"

#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/query_check.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/nested_settings.hpp"

extern "C" {
#include "access/relation.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
}

namespace outbox::replica {

namespace {

using capture::is_changed_row;
using capture::Operation;

constexpr AttrNumber whole_row = 0;
constexpr const char *all_operations = "{insert,update,delete,truncate}";

struct Input {
    Oid table;
    List *columns; // their numbers, or whole_row
    const char *operations = all_operations;
    const char *condition;
    bool has_triggers;
    bool has_children;

    void add(int column) { columns = list_append_unique_int(columns, column); }
    void add(const capture::ColumnList &list)
    {
        for (const capture::Column &column : std::span(list.columns, list.count))
            add(column.index + 1);
    }
    void add(const capture::Value &names)
    {
        for (const char *name : std::span(names.items, names.count))
            if (const AttrNumber column = get_attnum(table, name); column != InvalidAttrNumber)
                add(column);
    }
    void add(const capture::Condition *filter)
    {
        ListCell *cell = nullptr;
        foreach (cell, filter != nullptr ? pull_var_clause(reinterpret_cast<Node *>(filter->expression), 0) : NIL)
            add(lfirst_node(Var, cell)->varattno);
    }
};

// Walks a copy of the rewritten queries of a rule, in which views have been replaced by their tables.
struct Reader {
    Input *own; // $1 and $2 are rows of this table
    pg::Vector<Input> others;
    List *queries; // the innermost first

    Input &input_of(const RangeTblEntry &entry)
    {
        Input *known = std::ranges::find(others, entry.relid, &Input::table);
        Input *input = known != others.end() ? known : others.push_back({.table = entry.relid});
        input->has_children |= entry.inh;
        return *input;
    }

    static bool visit(Node *node, void *self)
    {
        if (node != nullptr)
            static_cast<Reader *>(self)->read(node);
        return false;
    }

    void read(Node *node)
    {
        if (IsA(node, Query))
            return read_query(node);
        if (IsA(node, FieldSelect) && is_changed_row(castNode(FieldSelect, node)->arg))
            return own->add(castNode(FieldSelect, node)->fieldnum);
        if (IsA(node, NullTest) && is_changed_row(castNode(NullTest, node)->arg))
            return; // it asks which operation this is
        if (is_changed_row(node))
            return own->add(whole_row);
        if (IsA(node, Var))
            return read_variable(*castNode(Var, node));
        (void)pg::compat::walk_tree(node, visit, this);
    }

    void read_query(Node *node)
    {
        ListCell *cell = nullptr;
        foreach (cell, castNode(Query, node)->rtable) {
            auto *entry = lfirst_node(RangeTblEntry, cell);
            entry->joinaliasvars = NIL; // it lists every column of the joined tables, used or not
            if (entry->rtekind == RTE_RELATION)
                (void)input_of(*entry);
        }
        queries = lcons(node, queries);
        (void)pg::compat::walk_tree(node, visit, this);
        queries = list_delete_first(queries);
    }

    void read_variable(const Var &variable)
    {
        const auto *query = list_nth_node(Query, queries, static_cast<int>(variable.varlevelsup));
        if (const RangeTblEntry *entry = rt_fetch(variable.varno, query->rtable); entry->rtekind == RTE_RELATION)
            input_of(*entry).add(variable.varattno);
    }
};

// The replica skips a change of a row that it lacks, and an event shows the replica's row. So the operations that come
// earlier in a row's life are needed too. With a condition, a soft delete or merging, an update can be any event.
const char *operations_of(const capture::Rule &rule)
{
    const auto reports = [&](Operation operation) { return rule.verb(operation).count > 0; };
    const bool reshapes_updates = rule.condition.count > 0 || rule.soft_delete.count > 0 || rule.coalesces();
    const bool needs_updates = reports(Operation::update) || reports(Operation::remove) || reshapes_updates;
    return psprintf("{insert%s%s%s}", needs_updates ? ",update" : "",
                    reports(Operation::remove) || rule.coalesces() ? ",delete" : "",
                    reports(Operation::truncate) ? ",truncate" : "");
}

Input own_input(const capture::Rule &rule, const capture::CapturePlan &plan)
{
    Input input{.table = rule.table,
                .operations = operations_of(rule),
                .condition = rule.condition.text(),
                .has_triggers = true};
    for (const capture::ColumnList &list :
         {capture::ColumnList{plan.column_count, plan.columns}, plan.watch, plan.entity_id, plan.ordering_key,
          plan.workspace_id, plan.project_id, plan.initiator_id})
        input.add(list);
    input.add(rule.soft_delete);
    input.add(plan.condition);
    return input;
}

Input list_input(const capture::Rule &rule, const capture::ListRule &list, const capture::ListPlan &plan)
{
    Input input{.table = plan.table, .condition = list.condition.text(), .has_triggers = true};
    for (const capture::Value &names : {list.key, list.value, rule.initiator_id})
        input.add(names);
    input.add((plan.partitioned != nullptr ? *plan.partitioned : *plan.partitions.begin()).condition);
    return input;
}

void write_input(StringInfo json, Oid tracked, const Input &input)
{
    appendStringInfo(json, R"(%s{"tracked":%u,"target":%u,"operations":"%s","has_triggers":%d,"has_children":%d,)",
                     json->len > 0 ? "," : "", tracked, input.table, input.operations, input.has_triggers ? 1 : 0,
                     input.has_children ? 1 : 0);
    if (input.condition != nullptr) {
        appendStringInfoString(json, R"("condition":)");
        escape_json(json, input.condition);
        appendStringInfoChar(json, ',');
    }
    appendStringInfoString(json, R"("columns":[)");
    const char *separator = "";
    for (AttrNumber column = 1; const char *name = get_attname(input.table, column, true); column++)
        if (list_member_int(input.columns, column) || list_member_int(input.columns, whole_row)) {
            appendStringInfoString(json, std::exchange(separator, ","));
            escape_json(json, name);
        }
    appendStringInfoString(json, "]}");
}

void read_queries(const capture::Queries &queries, Reader *reader)
{
    for (SPIPlanPtr plan : {queries.values.plan, queries.data.plan, queries.previous.plan})
        if (plan != nullptr) {
            const auto *source = static_cast<CachedPlanSource *>(linitial(SPI_plan_get_plan_sources(plan)));
            ListCell *cell = nullptr;
            foreach (cell, source->query_list)
                reader->read_query(static_cast<Node *>(copyObjectImpl(lfirst(cell))));
        }
}

void write_inputs(StringInfo json, capture::StoredRule stored)
{
    capture::Rule &rule = stored.rule;
    Relation table = relation_open(rule.table, AccessShareLock);
    const capture::CapturePlan &plan = *capture::compile_trigger_rule(&rule, stored.trigger, table);
    relation_close(table, NoLock);
    Input own = own_input(rule, plan);
    Reader reader{.own = &own};
    if (plan.queries != nullptr)
        read_queries(*plan.queries, &reader);
    write_input(json, rule.table, own);
    for (const Input &other : reader.others)
        write_input(json, rule.table, other);
    for (std::size_t i = 0; i < rule.lists.size(); i++)
        write_input(json, rule.table, list_input(rule, rule.lists[i], plan.entity->lists[i]));
}

} // namespace

const char *describe_rule_inputs()
{
    StringInfo json = makeStringInfo();
    ListCell *cell = nullptr;
    foreach (cell, capture::stored_rules()) {
        CHECK_FOR_INTERRUPTS();
        // The rollback frees the compiled rule, and resets the timeout.
        (void)pg::attempt(
            [&] {
                MemoryContextSwitchTo(
                    AllocSetContextCreate(CurTransactionContext, "outbox rule inputs", ALLOCSET_DEFAULT_SIZES));
                pg::set_nested({{"lock_timeout", "100ms"}});
                write_inputs(json, *static_cast<capture::StoredRule *>(lfirst(cell)));
            },
            pg::OnSuccess::roll_back);
    }
    return psprintf("[%s]", json->data);
}

} // namespace outbox::replica
