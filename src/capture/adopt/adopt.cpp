#include "capture/adopt/adopt.hpp"

#include "base/json_text.hpp"
#include "capture/adopt/backlog.hpp"
#include "capture/adopt/marker_check.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/target.hpp"
#include "capture/rule/trigger_modes.hpp"
#include "log/log_owner.hpp"
#include "log/utf8.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/json_options.hpp"
#include "pg/option_sql.hpp"
#include "pg/query.hpp"

extern "C" {
#include "access/relation.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopt)

namespace outbox::capture {

namespace {

using relay::Option;

struct Adoption : Backlog {
    bool is_repeated; // the table was adopted before
    bool has_pending_status;
    std::optional<bool> carry_over;
};

void set_columns(Adoption &adoption, const Option &option)
{
    for (const Option &item : option.items)
        pg::call([&] {
            const std::string_view name = log::from_utf8(item.text);
            adoption.map.set(item.key.c_str(),
                             name.empty() ? nullptr
                                          : resolve_column(adoption.columns, pnstrdup(name.data(), name.size())));
        });
}

char *in_server_encoding(const std::string &utf8)
{
    const std::string_view text = log::from_utf8(utf8);
    return pnstrdup(text.data(), text.size());
}

void set_pending(Adoption &adoption, const Option &option)
{
    for (const Option &item : option.json_type == "array" ? option.items : std::vector{option})
        pg::call(
            [&] { adoption.pending_statuses = lappend(adoption.pending_statuses, in_server_encoding(item.text)); });
    adoption.has_pending_status = true;
}

void set_order(Adoption &adoption, const Option &option)
{
    for (const std::string &name : relay::text_list(option))
        pg::call([&] {
            const char *column = resolve_column(adoption.columns, in_server_encoding(name));
            if (find_column(adoption.columns, column) < 0)
                ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN), errmsg("outbox table has no column \"%s\"", column),
                        errhint("The columns for \"order_by\" are: %s.", list_columns(adoption.columns)));
            adoption.order = adoption.order == nullptr ? quote_identifier(column)
                                                       : psprintf("%s, %s", adoption.order, quote_identifier(column));
        });
}

void set_processed(Adoption &adoption, const Option &option)
{
    adoption.map.processed_status = pg::call([&] { return in_server_encoding(option.text); });
}

constexpr relay::KnownOption<Adoption> known_options[] = {
    {"carry_over", "boolean", [](Adoption &to, const Option &from) { to.carry_over = relay::truth(from); }},
    {"columns", "object", set_columns},
    {"keep_rows", "boolean", [](Adoption &to, const Option &from) { to.map.keep_rows = relay::truth(from); }},
    {"order_by", relay::text_or_list, set_order},
    {"pending_status", "string or number or array", set_pending},
    {"processed_status", "string or number", set_processed},
};

// The lock also keeps out a poller's SELECT FOR UPDATE.
Adoption lock_and_examine(Oid oid)
{
    relation_close(open_target(oid), AccessShareLock);
    if (!pg::compat::owns_table(oid, GetUserId()))
        aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(oid));
    Relation table = relation_open(oid, ExclusiveLock);
    if (find_trigger(table, row_trigger_name) != nullptr)
        ereport(ERROR, errcode(ERRCODE_DUPLICATE_OBJECT), errmsg("table \"%s\" is already tracked", get_rel_name(oid)),
                errhint("Call outbox.untrack() first."));
    const Adoption adoption{{oid, qualified_name(table), CreateTupleDescCopy(RelationGetDescr(table)),
                             ColumnMap::guess(RelationGetDescr(table))},
                            find_trigger(table, adopt_trigger_name) != nullptr};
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
    if (adoption.order == nullptr)
        adoption.order = insertion_order(adoption.table, adoption.map);
    if (adoption.carry_over.value_or(adoption.map.has_marker() && !adoption.is_repeated))
        return carry_over(adoption);
    if (const std::int64_t pending = adoption.map.has_marker() && !adoption.carry_over ? count_pending(adoption) : 0)
        ereport(WARNING,
                errmsg_plural(INT64_FORMAT " pending row of table \"%s\" is not sent",
                              INT64_FORMAT " pending rows of table \"%s\" are not sent", pending, pending,
                              get_rel_name(adoption.table)),
                errdetail("The table was adopted before, so its triggers may have sent rows without marking them."),
                errhint("Mark the rows that were sent, and call outbox.adopt() with \"carry_over\": true."));
    return 0;
}

// C++ regime. Returns the result as JSON.
std::string adopt(Adoption adoption, const std::string &options)
{
    relay::set_options(known_options, relay::options_of_json(options), adoption);
    const ColumnMap &map = adoption.map;
    if ((adoption.has_pending_status || map.processed_status != nullptr) &&
        (!adoption.has_pending_status || map.processed_status == nullptr || map.columns[ColumnMap::status] == nullptr))
        throw relay::OptionError(
            R"(options "pending_status" and "processed_status" need each other and a status column)",
            R"(If the column has another name, add "columns": {"status": "..."}.)");
    const std::int64_t rows = pg::call([&] {
        map.check(adoption.columns);
        check_markers(adoption.table, map, true);
        advise(adoption);
        create_triggers(adoption);
        return settle_backlog(adoption);
    });
    std::string members;
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (map.columns[field] != nullptr)
            relay::append_json_member(members, ColumnMap::name_of(field), map.columns[field]);
    return "{\"carried_over\":" + std::to_string(rows) + ",\"columns\":{" + members.substr(1) + "}}";
}

} // namespace

bool end_adoption(Oid table)
{
    Relation relation = open_target(table);
    const char *name = qualified_name(relation);
    const bool adopted = find_trigger(relation, adopt_trigger_name) != nullptr;
    relation_close(relation, AccessShareLock);
    if (!adopted)
        return false;
    SPI_connect();
    for (const char *trigger : {adopt_trigger_name, mark_trigger_name})
        (void)SPI_execute(psprintf("DROP TRIGGER IF EXISTS %s ON %s", quote_identifier(trigger), name), false, 0);
    SPI_finish();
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
                errhint("In one transaction, call outbox.untrack(), make the change, and call outbox.adopt() again."));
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
