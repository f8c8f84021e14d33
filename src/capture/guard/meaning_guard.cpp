#include "capture/guard/meaning_guard.hpp"

#include "capture/catalog/rule_dependency.hpp"
#include "capture/plan/queries.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/rule_sql.hpp"
#include "capture/rule/sql_tokens.hpp"
#include "capture/rule/target.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/transaction_list.hpp"

extern "C" {
#include "access/table.h"
#include "parser/analyze.h"
#include "parser/parser.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

constexpr int relation_token = -1;

// Collects the bindings of one statement.
class Collector {
  public:
    // `sql` starts `offset` bytes into the statement.
    Collector(StringInfo bindings, int number, const char *sql, std::ptrdiff_t offset)
        : bindings_(bindings), number_(number), sql_(sql), offset_(offset), tokens_(tokens_of(sql))
    {
    }

    static bool visit(Node *node, void *self)
    {
        if (node != nullptr)
            static_cast<Collector *>(self)->collect(node);
        return false;
    }

  private:
    void collect(Node *node)
    {
        if (IsA(node, Query))
            return collect_query(node);
        if (IsA(node, Var))
            add_variable(*castNode(Var, node));
        else if (IsA(node, FieldSelect))
            add_field(*castNode(FieldSelect, node));
        else if (IsA(node, JoinExpr) && castNode(JoinExpr, node)->isNatural)
            collect_natural_join(*castNode(JoinExpr, node));
        (void)pg::compat::walk_tree(node, visit, this);
    }

    void collect_query(Node *node)
    {
        queries_ = lcons(node, queries_);
        ListCell *cell = nullptr;
        foreach (cell, reinterpret_cast<::Query *>(node)->rtable)
            if (const auto *entry = lfirst_node(RangeTblEntry, cell); entry->rtekind == RTE_RELATION)
                add({.token = relation_token, .entry = relations_++, .relation = entry->relid});
        (void)pg::compat::walk_tree(node, visit, this);
        queries_ = list_delete_first(queries_);
    }

    // Its condition has no place in the text.
    void collect_natural_join(const JoinExpr &join)
    {
        natural_token_ = relation_token - ++natural_joins_;
        visit(join.quals, this);
        natural_token_.reset();
    }

    void add_variable(const Var &variable)
    {
        const auto level = static_cast<int>(variable.varlevelsup);
        const RangeTblEntry *entry =
            rt_fetch(variable.varno, static_cast<::Query *>(list_nth(queries_, level))->rtable);
        const bool is_relation = entry->rtekind == RTE_RELATION;
        if (const auto token = natural_token_ ? natural_token_ : token_at(variable.location))
            add({.token = *token,
                 .level = level,
                 .entry = static_cast<int>(variable.varno),
                 .relation = is_relation ? entry->relid : InvalidOid,
                 .column = is_relation ? variable.varattno : std::min<int>(variable.varattno, 1)});
    }

    void add_field(const FieldSelect &field)
    {
        const auto *value = reinterpret_cast<const Node *>(field.arg);
        const Oid relation = get_typ_typrelid(getBaseType(exprType(value)));
        if (const auto token = token_at(exprLocation(value)); token && OidIsValid(relation))
            add({.token = *token, .relation = relation, .column = field.fieldnum, .is_field = true});
    }

    // None for a star, which is meant to follow the columns.
    std::optional<int> token_at(int location) const
    {
        const auto first = std::ranges::find_if(
            tokens_, [&](const Token &token) { return token.text.data() - sql_ + offset_ == location; });
        if (first == tokens_.end())
            return std::nullopt;
        auto last = first;
        for (auto next = first + 1;
             next != tokens_.end() && (next->text == ")" || next->text == "." || last->text == ".");)
            last = next++;
        return last->text == "*" ? std::nullopt : std::optional(static_cast<int>(first - tokens_.begin()));
    }

    void add(Binding binding)
    {
        binding.sql = number_;
        binding.schema = get_rel_namespace(binding.relation);
        if (const char *name = get_attname(binding.relation, static_cast<AttrNumber>(binding.column), true))
            namestrcpy(&binding.column_name, name);
        appendBinaryStringInfo(bindings_, reinterpret_cast<const char *>(&binding), sizeof(binding));
    }

    StringInfo bindings_;
    int number_;
    const char *sql_;
    std::ptrdiff_t offset_;
    std::span<const Token> tokens_;
    List *queries_ = NIL; // the innermost first
    int relations_ = 0;
    int natural_joins_ = 0;
    std::optional<int> natural_token_;
};

void collect_bindings(StoredRule stored, StringInfo bindings)
{
    Rule &rule = stored.rule;
    Relation table = table_open(rule.table, AccessShareLock);
    const CapturePlan &plan = *compile_trigger_rule(&rule, stored.trigger, table);
    const std::array types{table->rd_rel->reltype, table->rd_rel->reltype};
    const int expressions = rule.condition.count + rule.variant.count + rule.enrich.count;
    for_each_sql(rule, [&](int number, const char *sql) {
        const bool is_condition = number < rule.condition.count;
        const char *start = number < expressions ? "SELECT (" : "";
        const char *statement = psprintf("%s%s\n%s%s", start, sql, number < expressions ? ")" : "",
                                         is_condition ? psprintf(" FROM %s", qualified_name(table)) : "");
        const pg::Caller caller =
            enter_rule_context(rule.owner, is_condition ? plan.condition->search_path : plan.queries->search_path);
        ::Query *query = parse_analyze_fixedparams(linitial_node(RawStmt, raw_parser(statement, RAW_PARSE_DEFAULT)),
                                                   statement, types.data(), types.size(), nullptr);
        pg::leave_user_code(caller);
        Collector collector(bindings, number, sql, static_cast<std::ptrdiff_t>(strlen(start)));
        Collector::visit(reinterpret_cast<Node *>(query), &collector);
    });
    table_close(table, AccessShareLock);
}

// In the current memory context; none if the rule does not compile. Keeps no lock.
std::optional<Bindings> bindings_of(const StoredRule &stored)
{
    StringInfo bindings = makeStringInfo();
    if (pg::attempt([&] { collect_bindings(stored, bindings); }, pg::OnSuccess::roll_back) != nullptr)
        return std::nullopt;
    return Bindings(reinterpret_cast<const Binding *>(bindings->data), bindings->len / sizeof(Binding));
}

bool is_same(const Binding &a, const Binding &b)
{
    if (a.sql != b.sql || a.token != b.token || a.level != b.level || a.entry != b.entry || a.is_field != b.is_field ||
        (a.column == 0) != (b.column == 0))
        return false;
    if (a.relation != b.relation)
        return a.schema == b.schema;
    return a.column == b.column || strcmp(NameStr(a.column_name), NameStr(b.column_name)) == 0;
}

// A table may have been replaced by another in its schema, and a column by another of its name.
bool have_same_meaning(Bindings before, Bindings after)
{
    const auto covers = [](Bindings all, Bindings some) {
        return std::ranges::all_of(some, [&](const Binding &wanted) {
            return std::ranges::any_of(all, [&](const Binding &known) { return is_same(known, wanted); });
        });
    };
    return covers(before, after) && covers(after, before);
}

// A column is the last name of "schema.table.column". A field is the first name after its value.
const Token *name_token(std::span<const Token> tokens, const Binding &binding, const char *name)
{
    std::size_t place = binding.token;
    if (binding.is_field)
        for (place++; place < tokens.size() && !tokens[place].is_name(name);)
            place++;
    else
        while (place + 2 < tokens.size() && tokens[place + 1].text == ".")
            place += 2;
    return place < tokens.size() && tokens[place].is_name(name) ? &tokens[place] : nullptr;
}

pg::TransactionList<Meaning> meanings;

const char *all_sql(const Rule &rule)
{
    StringInfo all = makeStringInfo();
    for_each_sql(rule, [&](int, const char *sql) { appendStringInfo(all, "%s\n", sql); });
    return MemoryContextStrdup(TopTransactionContext, all->data);
}

Meaning *find_meaning(Oid trigger)
{
    return meanings.find([&](const Meaning &meaning) { return meaning.trigger == trigger; });
}

void record_meaning(const StoredRule &stored)
{
    if (const Meaning *earlier = recorded_meaning(stored); earlier != nullptr && earlier->waits_for_commit)
        return;
    if (Meaning *outdated = find_meaning(stored.trigger.tgoid))
        outdated->trigger = InvalidOid;
    if (const auto bindings = bindings_of(stored)) {
        auto *kept = static_cast<Binding *>(MemoryContextAlloc(TopTransactionContext, bindings->size_bytes()));
        std::ranges::copy(*bindings, kept);
        meanings.add({stored.trigger.tgoid, all_sql(stored.rule), {kept, bindings->size()}});
    }
}

} // namespace

bool rename_bound_column(Rule *rule, Bindings before, const SchemaChange &change)
{
    const int column = get_attnum(change.object, change.new_name);
    bool changed = false;
    for_each_sql(*rule, [&](int number, const char *&sql) {
        for (const Binding &binding : before) {
            if (binding.sql != number || binding.token < 0 || binding.relation != change.object ||
                binding.column != column)
                continue;
            if (const Token *token = name_token(tokens_of(sql), binding, change.name)) {
                sql = replace_token(sql, *token, quote_identifier(change.new_name));
                changed = true;
            }
        }
    });
    return changed;
}

void record_meanings(Node *command)
{
    List *changes = intended_changes(command);
    ListCell *cell = nullptr;
    foreach (cell, rules_near(changes))
        if (const auto &stored = *static_cast<StoredRule *>(lfirst(cell)); may_depend_on_any(stored.rule, changes))
            record_meaning(stored);
}

Meaning *recorded_meaning(const StoredRule &stored)
{
    Meaning *meaning = find_meaning(stored.trigger.tgoid);
    return meaning != nullptr && strcmp(meaning->sql, all_sql(stored.rule)) == 0 ? meaning : nullptr;
}

void check_meaning(Meaning *meaning, const StoredRule &stored, int level)
{
    if (meaning->waits_for_commit) {
        meaning->sql = all_sql(stored.rule);
        return;
    }
    meaning->trigger = InvalidOid;
    if (const auto now = bindings_of(stored); now && !have_same_meaning(meaning->bindings, *now))
        ereport(
            level, errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
            errmsg(level == ERROR ? "this change would alter the meaning of the rule of table \"%s\""
                                  : "this change alters the meaning of the rule of table \"%s\"",
                   get_rel_name(stored.rule.table)),
            errdetail("A name in the SQL of trigger \"%s\" refers to another table, column or function afterwards, "
                      "or a NATURAL JOIN compares other columns.",
                      stored.trigger.tgname),
            errhint("Qualify the rule's tables with their schema and its columns with an alias. %s", hint_for(stored)));
}

} // namespace outbox::capture
