#include "capture/adopt/adopt.hpp"

#include "capture/adopt/adoption.hpp"
#include "capture/adopt/marker_check.hpp"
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
#include "commands/trigger.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopt)

namespace outbox::capture {

namespace {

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

using namespace outbox;

Datum outbox_adopt(PG_FUNCTION_ARGS)
{
    pg::require_arguments(fcinfo, {"target", "options"});
    pg::require_new_snapshots("outbox.adopt", "Rows inserted after the transaction's snapshot would be lost.");
    const capture::Adoption adoption = capture::lock_and_examine(PG_GETARG_OID(0));
    return pg::entry([&] {
        return relay::with_sql_errors(
            [&] { return pg::jsonb_result(capture::adopt(adoption, pg::jsonb_argument(fcinfo, 1))); });
    });
}
