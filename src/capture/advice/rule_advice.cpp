#include "capture/advice/rule_advice.hpp"

#include "base/option_grammar.hpp"
#include "capture/catalog/ddl_report.hpp"
#include "capture/catalog/stored_rule.hpp"
#include "capture/lists/entity_plan.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/exposed_columns.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/watch/lost_triggers.hpp"

extern "C" {
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "parser/parse_coerce.h"
#include "utils/builtins.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Guesses from names and types which columns hold passwords, keys and tokens.

using NameParts = std::initializer_list<std::string_view>;

bool ends_with_any(std::string_view name, NameParts endings)
{
    return std::ranges::any_of(endings, [&](auto ending) { return name.ends_with(ending); });
}

bool contains_any(std::string_view name, NameParts parts)
{
    return std::ranges::any_of(parts, [&](auto part) { return name.find(part) != std::string_view::npos; });
}

bool has_secret_word(std::string_view words)
{
    return contains_any(words, {"_password_",
                                "_passwd_",
                                "_secret_",
                                "_token_",
                                "_cookie_",
                                "_credential_",
                                "_credentials_",
                                "_salt_",
                                "_otp_",
                                "_totp_",
                                "_api_key_",
                                "_access_key_",
                                "_private_key_",
                                "_signing_key_",
                                "_encryption_key_",
                                "_session_key_",
                                "_session_data_",
                                "_auth_code_",
                                "_authorization_code_",
                                "_code_verifier_",
                                "_backup_code",
                                "_recovery_code"}) &&
           !contains_any(words, {"_policy_"}) && !ends_with_any(words, {"_type_", "_method_", "_flow_", "_token_url_"});
}

// In a table such as "tokens", the secret has a name that means nothing by itself.
bool is_secret_by_table(std::string_view table, std::string_view words)
{
    if (contains_any(table,
                     {"token", "secret", "credential", "password", "session", "apikey", "accesskey", "totp", "oauth"}))
        return ends_with_any(words, {"_value_", "_key_", "_code_", "_hash_", "_digest_"}) || words == "_data_" ||
               words == "_parent_";
    return contains_any(table, {"config", "settings", "clientattributes"}) && words == "_value_";
}

// In lowercase, with an underscore before and after each word: "apiKeyHash" becomes "_api_key_hash_".
std::string_view words_of(std::string_view name)
{
    StringInfo words = makeStringInfo();
    for (std::size_t i = 0; i < name.size(); i++) {
        if (i == 0 || (isupper(static_cast<unsigned char>(name[i])) != 0 &&
                       islower(static_cast<unsigned char>(name[i - 1])) != 0))
            appendStringInfoChar(words, '_');
        appendStringInfoChar(words, static_cast<char>(pg_ascii_tolower(name[i])));
    }
    appendStringInfoChar(words, '_');
    return words->data;
}

// "token_identifier" is a secret, and "token_count" is not, so a word inside the name counts only for text and bytes.
bool looks_secret(Oid table, const char *column)
{
    const Oid declared = get_atttype(table, get_attnum(table, column));
    if (!OidIsValid(declared))
        return false;
    const Oid element = get_base_element_type(declared);
    const Oid type = getBaseType(OidIsValid(element) ? element : declared);
    const TYPCATEGORY category = TypeCategory(type);
    if (category == TYPCATEGORY_BOOLEAN || category == TYPCATEGORY_DATETIME)
        return false;
    if (ends_with_any(letters_of(column), {"password", "passwd", "passwordhash", "passworddigest", "secret", "token",
                                           "apikey", "secretkey", "privatekey"}))
        return true;
    const bool is_text = category == TYPCATEGORY_STRING || type == BYTEAOID || type == JSONBOID || type == JSONOID;
    const std::string_view words = words_of(column);
    return (is_text && has_secret_word(words)) ||
           ((is_text || type == UUIDOID) && is_secret_by_table(letters_of(get_rel_name(table)), words));
}

// A migration may copy an excluded column into one such as salary_new, which is hidden only once it has the old name.
bool is_named_after_excluded(const Rule &rule, const char *column)
{
    return std::any_of(rule.exclude.items, rule.exclude.items + rule.exclude.count, [&](const char *excluded) {
        return words_of(column).find(words_of(excluded)) != std::string_view::npos;
    });
}

// The items, and `more` unless it is null, for a JSON array.
const char *json_items(const Value &value, const char *more)
{
    StringInfo json = makeStringInfo();
    for (int i = 0; i < value.count + (more != nullptr ? 1 : 0); i++) {
        appendStringInfoString(json, i > 0 ? ", " : "");
        escape_json(json, i < value.count ? value.items[i] : more);
    }
    return json->data;
}

// Only where a stored column would be in the payload.
void note_omitted_virtual(const Rule &rule, const char *column)
{
    if (pg::is_virtual(rule.table, column) && rule.columns.count == 0 && rule.data_query.count == 0 &&
        !rule.exclude.has(column) && !rule.enrich.has_name(column))
        ereport(NOTICE,
                errmsg("events of table \"%s\" will omit the virtual column \"%s\"", get_rel_name(rule.table), column),
                errhint("To publish it, name it in the rule's \"columns\", with every other column to publish, or add "
                        "(coalesce($1, $2)).%s to \"enrich\".",
                        quote_identifier(column)));
}

void warn_of_published(const Rule &rule, const char *column)
{
    if (rule.publishes(column) && rule.columns.count == 0 && !pg::is_virtual(rule.table, column))
        ereport(WARNING, errmsg("events of table \"%s\" will include column \"%s\"", get_rel_name(rule.table), column),
                errhint("If it is confidential, set \"exclude\": [%s] or a \"mask\" with outbox.alter_rule().",
                        json_items(rule.exclude, column)));
}

List *parents_of(Oid child)
{
    return scan_catalog(
        InheritsRelationId, Anum_pg_inherits_inhrelid, child,
        [](HeapTuple row) { return reinterpret_cast<Form_pg_inherits>(GETSTRUCT(row))->inhparent; },
        InheritsRelidSeqnoIndexId);
}

// An inheritance child has its parents' columns, but not their rules. `rules` is a list of StoredRule.
bool is_hidden_by_any(List *rules, const char *column)
{
    ListCell *cell = nullptr;
    foreach (cell, rules)
        if (const Rule &rule = static_cast<StoredRule *>(lfirst(cell))->rule;
            get_attnum(rule.table, column) != InvalidAttrNumber && !rule.publishes(column))
            return true;
    return false;
}

// A masked column is refused as a key. One that is generated from it may be a digest, or may be the value itself.
void warn_of_revealing_key(const Rule &given, const Rule &rule, const char *column)
{
    const std::array keys{given.entity_id, rule.ordering_key, rule.workspace_id, rule.project_id, rule.initiator_id};
    if (rule.mask.count + rule.exclude.count > 0 &&
        std::ranges::any_of(keys, [&](const Value &key) { return key.has(column); }) &&
        is_generated_from_hidden(rule, column))
        ereport(WARNING,
                errmsg("key column \"%s\" of table \"%s\" is generated from a hidden one", column,
                       get_rel_name(rule.table)),
                errdetail("The identity and the context of an event are sent as they are."),
                errhint("If it is confidential, name another column with outbox.alter_rule()."));
}

void warn_of_secret_key(const Rule &given, const Rule &rule, const char *column)
{
    if (!given.entity_id.given && rule.entity_id.has(column))
        ereport(WARNING,
                errmsg("events of table \"%s\" will include column \"%s\" as their entity_id", get_rel_name(rule.table),
                       column),
                errhint("If it is confidential, name other columns in \"entity_id\", or call outbox.untrack()."));
}

void warn_of_shared_entity(const Rule &rule)
{
    ListCell *cell = nullptr;
    foreach (cell, rules_with_entity(rule.entity.text()))
        if (const Rule &other = static_cast<StoredRule *>(lfirst(cell))->rule;
            other.table != rule.table && other.entity.is(rule.entity.text()) &&
            get_rel_namespace(other.table) != get_rel_namespace(rule.table)) {
            ereport(WARNING,
                    errmsg("a table in schema \"%s\" also has the entity \"%s\"",
                           get_namespace_name(get_rel_namespace(other.table)), rule.entity.text()),
                    errdetail("Consumers cannot tell their events apart."),
                    errhint("Track this table with \"entity\": \"%s.%s\".",
                            get_namespace_name(get_rel_namespace(rule.table)), rule.entity.text()));
            return;
        }
}

// Whether entity_id is unique, but only by a constraint that is checked after the statement or at the commit.
bool has_deferrable_key(Relation table, const Rule &rule)
{
    bool is_unique = false;
    bool is_immediate = false;
    ListCell *cell = nullptr;
    foreach (cell, RelationGetIndexList(table)) {
        Relation index = index_open(lfirst_oid(cell), AccessShareLock);
        const std::span<const AttrNumber> key(index->rd_index->indkey.values, index->rd_index->indnkeyatts);
        if (index->rd_index->indisunique && RelationGetIndexPredicate(index) == NIL &&
            std::ranges::all_of(key, [&](AttrNumber column) {
                return column > 0 && rule.entity_id.has(get_attname(rule.table, column, false));
            })) {
            is_unique = true;
            is_immediate |= index->rd_index->indimmediate;
        }
        index_close(index, AccessShareLock);
    }
    return is_unique && !is_immediate;
}

void warn_of_deferrable_key(const Rule &rule)
{
    Relation table = relation_open(rule.table, AccessShareLock);
    if (!rule.coalesces() && has_deferrable_key(table, rule))
        ereport(
            WARNING, errmsg("the key of table \"%s\" is deferrable", RelationGetRelationName(table)),
            errdetail(
                "While two rows have the same key, the delete event of one makes a consumer's copy lose the other."),
            errhint("Add \"coalesce\": true to the rule."));
    relation_close(table, AccessShareLock);
}

void warn_of_wider_key(const Rule &rule)
{
    Relation table = relation_open(rule.table, AccessShareLock);
    const Value key = key_columns(table);
    if (rule.entity_id.given && rule.data_query.count == 0 &&
        !std::all_of(key.items, key.items + key.count, [&](const char *name) { return rule.entity_id.has(name); }))
        ereport(WARNING,
                errmsg("events of table \"%s\" do not use its new primary key", RelationGetRelationName(table)),
                errdetail("Different rows may get the same entity_id."),
                errhint("Set \"entity_id\": [%s] with outbox.alter_rule().", json_items(key, nullptr)));
    relation_close(table, AccessShareLock);
}

void advise_on_command(const Rule &rule, const AlterTableCmd &command)
{
    if (command.subtype == AT_AddConstraint && castNode(Constraint, command.def)->contype == CONSTR_PRIMARY)
        warn_of_wider_key(rule);
    if (command.subtype == AT_AddConstraint && castNode(Constraint, command.def)->deferrable &&
        castNode(Constraint, command.def)->contype != CONSTR_FOREIGN)
        warn_of_deferrable_key(rule);
    if (command.subtype != AT_AddColumn)
        return;
    const char *column = castNode(ColumnDef, command.def)->colname;
    note_omitted_virtual(rule, column);
    if (rule.mask.count > 0 || looks_secret(rule.table, column) || is_named_after_excluded(rule, column) ||
        is_generated_from_hidden(rule, column))
        warn_of_published(rule, column);
    for (const auto &[key, name] : column_defaults)
        if (strcmp(column, name) == 0 && (rule.*key).given && (rule.*key).count == 0)
            ereport(
                NOTICE,
                errmsg("rule of table \"%s\" treats \"%s\" as an ordinary column", get_rel_name(rule.table), column),
                errhint("To use it, set \"%s\": \"%s\" with outbox.alter_rule().",
                        key == &Rule::soft_delete ? "soft_delete" : column, column));
}

// Names the first partition without one.
template <typename Partition>
void warn_of_missing_index(const pg::Vector<Partition> &partitions, const Value &key, const char *list)
{
    const Partition *found =
        std::ranges::find_if(partitions, [](const Partition &partition) { return !partition.rows.has_index(); });
    if (found != partitions.end())
        ereport(WARNING, errmsg("table \"%s\" has no index for list \"%s\"", get_rel_name(found->rows.oid()), list),
                errdetail("Each event reads the whole table."),
                errhint("Create a B-tree index that starts with column \"%s\".", key.text()));
}

bool adds_parent(Node *command)
{
    if (IsA(command, CreateStmt) || IsA(command, CreateForeignTableStmt)) {
        const auto *create = reinterpret_cast<const CreateStmt *>(command); // the second begins with the first
        return create->inhRelations != NIL && create->partbound == nullptr;
    }
    return has_subcommand(command, AT_AddInherit);
}

} // namespace

void advise_on_rule(Relation table, const Rule &given, const Rule &rule)
{
    List *inherited_rules = stored_rules(parents_of(rule.table));
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        const char *column = pstrdup(NameStr(TupleDescAttr(RelationGetDescr(table), i)->attname));
        note_omitted_virtual(rule, column);
        warn_of_revealing_key(given, rule, column);
        if (looks_secret(rule.table, column) || is_hidden_by_any(inherited_rules, column) ||
            is_generated_from_hidden(rule, column)) {
            warn_of_published(rule, column);
            warn_of_secret_key(given, rule, column);
        }
        for (const auto &[key, name] : column_defaults)
            if (key != &Rule::soft_delete && !(given.*key).given && (rule.*key).count == 0 &&
                letters_of(column) == letters_of(name))
                ereport(
                    NOTICE, errmsg("events of table \"%s\" will have no %s", RelationGetRelationName(table), name),
                    errhint("To take it from column \"%s\", add \"%s\": \"%s\" to the rule.", column, name, column));
        if (!given.soft_delete.given && rule.soft_delete.count == 0 &&
            relay::is_one_of(letters_of(column),
                             {"deletedat", "deletedon", "deleted", "isdeleted", "isremoved", "discardedat"}))
            ereport(NOTICE,
                    errmsg("setting column \"%s\" of table \"%s\" will count as an update, not a delete", column,
                           RelationGetRelationName(table)),
                    errhint("If it marks deleted rows, add \"soft_delete\": \"%s\" to the rule.", column));
    }
    warn_of_deferrable_key(rule);
    // A hidden column may have been renamed or copied while the table had no rule.
    ListCell *cell = nullptr;
    foreach (cell, columns_changed_since_loss(rule.table))
        warn_of_published(rule, static_cast<const char *>(lfirst(cell)));
    if (!given.entity.given)
        warn_of_shared_entity(rule);
}

void advise_on_lists(const Rule &rule, const CapturePlan &plan)
{
    for (std::size_t i = 0; i < rule.lists.size(); i++) {
        const ListRule &list = rule.lists[i];
        const ListPlan &compiled = plan.entity->lists[i];
        warn_of_missing_index(compiled.partitions, list.key, list.name);
        for (const char *column : std::span(list.value.items, list.value.count))
            if (looks_secret(compiled.table, column) && !list.mask.has_name(column))
                ereport(WARNING, errmsg("list \"%s\" will include column \"%s\"", list.name, column),
                        errhint("If it is confidential, leave it out, or give the list a \"mask\"."));
    }
    warn_of_incomplete_lists(plan.entity);
    if (plan.has_lists)
        warn_of_missing_index(plan.entity->partitions, rule.entity_id, rule.lists.front().name);
}

void advise_on_alter(const AlterTableStmt &alter)
{
    ListCell *stored = nullptr;
    ListCell *command = nullptr;
    foreach (stored, stored_rules(list_truncate(reported_tables(), 1)))
        foreach (command, alter.cmds)
            advise_on_command(static_cast<StoredRule *>(lfirst(stored))->rule, *lfirst_node(AlterTableCmd, command));
}

void advise_on_inheritance(Node *command)
{
    if (!adds_parent(command))
        return;
    ListCell *table = nullptr;
    ListCell *parent = nullptr;
    foreach (table, reported_tables()) {
        const Oid child = lfirst_oid(table);
        foreach (parent, parents_of(child))
            warn_if_silent_child(child, lfirst_oid(parent));
    }
}

} // namespace outbox::capture
