#include "capture/guard/contract_baseline.hpp"

#include "capture/catalog/rule_lookup.hpp"
#include "capture/rule/schema_history.hpp"
#include "capture/schema/contract.hpp"
#include "log/as_owner.hpp"
#include "pg/attempt.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "commands/tablecmds.h"
#include "storage/lmgr.h"
}

namespace outbox::capture {

namespace {

// A transaction may return to the version from before it began. The baseline must count as that version.
constexpr const char *backdate_baseline = R"sql(
    UPDATE outbox.schema_history SET created_at = transaction_timestamp() - interval '1 us'
     WHERE source = 'rule' AND name = $1)sql";

// Takes the lock that the command will need anyway, with its check of ownership. Upgrading a weaker one could deadlock.
void lock_subject(Node *statement)
{
    if (IsA(statement, AlterTableStmt)) {
        AlterTableStmt *alter = castNode(AlterTableStmt, statement);
        (void)AlterTableLookupRelation(alter, AlterTableGetLockLevel(alter->cmds));
    } else if (IsA(statement, RenameStmt) && castNode(RenameStmt, statement)->relation != nullptr) {
        (void)RangeVarGetRelidExtended(castNode(RenameStmt, statement)->relation, AccessExclusiveLock, RVR_MISSING_OK,
                                       RangeVarCallbackOwnsRelation, nullptr);
    }
}

void record_baseline(const StoredRule &stored, Node *statement)
{
    Rule rule = stored.rule;
    const char *table = get_rel_name(rule.table);
    if (rule.contract.count == 0 || table == nullptr)
        return;
    complete_names(&rule, table);
    const auto has_history = [&] { return newest_version("rule", rule.prefix.text()).version > 0; };
    if (has_history())
        return;
    if (statement != nullptr)
        lock_subject(statement);
    // A rule that does not work has no version, and the command may be its repair.
    (void)pg::attempt([&] {
        // Only one migration records it.
        LockRelationOid(rule.table, ShareUpdateExclusiveLock);
        if (has_history())
            return;
        record_contract(rule);
        pg::entry([&] { log::as_owner([&] { (void)pg::change(backdate_baseline, {rule.prefix.text()}); }); });
    });
}

// The name may be that of a relation, a type or a function, or be about to become one.
void add_subject(RuleLookup *lookup, const char *schema, const char *name)
{
    ListCell *cell = nullptr;
    foreach (cell, schema != nullptr ? lappend_oid(NIL, get_namespace_oid(schema, true)) : fetch_search_path(false)) {
        const Oid place = lfirst_oid(cell);
        const Oid relation = get_relname_relid(name, place);
        const Oid type = GetSysCacheOid2(TYPENAMENSP, Anum_pg_type_oid, CStringGetDatum(name), ObjectIdGetDatum(place));
        if (OidIsValid(relation))
            return lookup->add_with_dependents(RelationRelationId, relation);
        if (OidIsValid(type))
            return lookup->add_with_dependents(TypeRelationId, type);
        if (OidIsValid(place))
            lookup->add_name(get_namespace_name(place), name);
    }
}

// Takes any of the forms in which the parser passes the name of an object, or a list of them.
void add_subjects(RuleLookup *lookup, void *subject)
{
    if (subject == nullptr)
        return;
    if (IsA(subject, RangeVar))
        return add_subject(lookup, castNode(RangeVar, subject)->schemaname, castNode(RangeVar, subject)->relname);
    if (IsA(subject, TypeName))
        return add_subjects(lookup, castNode(TypeName, subject)->names);
    if (IsA(subject, ObjectWithArgs))
        return add_subjects(lookup, castNode(ObjectWithArgs, subject)->objname);
    if (!IsA(subject, List))
        return;
    const List *parts = castNode(List, subject);
    const int count = list_length(parts);
    if (IsA(linitial(parts), String))
        return add_subject(lookup, count > 1 ? strVal(list_nth(parts, count - 2)) : nullptr, strVal(llast(parts)));
    for (int i = 0; i < count; i++)
        add_subjects(lookup, list_nth(parts, i));
}

template <typename Statement>
void *relation_or_object(const Statement *statement)
{
    return statement->relation != nullptr ? static_cast<void *>(statement->relation) : statement->object;
}

// Null: the statement cannot change a payload.
void *subject_of(Node *statement)
{
    switch (nodeTag(statement)) {
    case T_AlterDomainStmt:
        return castNode(AlterDomainStmt, statement)->typeName;
    case T_AlterEnumStmt:
        return castNode(AlterEnumStmt, statement)->typeName;
    case T_AlterTableStmt:
        return castNode(AlterTableStmt, statement)->relation;
    case T_CreateCastStmt:
        return castNode(CreateCastStmt, statement)->sourcetype;
    case T_CreateFunctionStmt:
        return castNode(CreateFunctionStmt, statement)->funcname;
    case T_CreateStmt:
        return castNode(CreateStmt, statement)->relation;
    case T_CreateTrigStmt:
        return castNode(CreateTrigStmt, statement)->relation;
    case T_ViewStmt:
        return castNode(ViewStmt, statement)->view;
    case T_DropStmt: // CONCURRENTLY must be the first to write in its transaction
        return castNode(DropStmt, statement)->concurrent ? nullptr : castNode(DropStmt, statement)->objects;
    case T_AlterObjectSchemaStmt:
        return relation_or_object(castNode(AlterObjectSchemaStmt, statement));
    case T_RenameStmt:
        return relation_or_object(castNode(RenameStmt, statement));
    default:
        return nullptr;
    }
}

} // namespace

void record_baselines(List *rules, Node *statement)
{
    ListCell *cell = nullptr;
    foreach (cell, rules)
        record_baseline(*static_cast<StoredRule *>(lfirst(cell)), statement);
}

void record_baselines_before(Node *statement)
{
    void *subject = subject_of(statement);
    if (subject == nullptr || pg::is_restoring() || creating_extension || XactReadOnly ||
        !OidIsValid(pg::function_oid("capture")))
        return;
    if (IsA(statement, CreateStmt) && castNode(CreateStmt, statement)->if_not_exists) {
        const RangeVar *table = castNode(RangeVar, subject);
        if (OidIsValid(get_relname_relid(table->relname, RangeVarGetCreationNamespace(table))))
            return;
    }
    RuleLookup lookup;
    if (IsA(statement, DropStmt) && castNode(DropStmt, statement)->removeType == OBJECT_SCHEMA) {
        ListCell *cell = nullptr;
        foreach (cell, castNode(List, subject))
            lookup.add_with_dependents(NamespaceRelationId, get_namespace_oid(strVal(lfirst(cell)), true));
    } else {
        add_subjects(&lookup, subject);
    }
    record_baselines(lookup.rules(), statement);
}

} // namespace outbox::capture
