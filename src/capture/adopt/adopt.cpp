#include "capture/adopt/adopt.hpp"

#include "base/json_text.hpp"
#include "capture/adopt/column_map.hpp"
#include "capture/rule/column_names.hpp"
#include "capture/rule/target.hpp"
#include "capture/write/emit.hpp"
#include "log/as_owner.hpp"
#include "log/utf8.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/json_options.hpp"
#include "pg/option_sql.hpp"
#include "pg/query.hpp"
#include "stats/capture_counts.hpp"

extern "C" {
#include "access/relation.h"
#include "access/tableam.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/lsyscache.h"
}

OUTBOX_SQL_FUNCTION(outbox_adopt)
OUTBOX_SQL_FUNCTION(outbox_adopted_row)

namespace outbox::capture {

namespace {

using relay::Option;

struct Adoption {
    Oid table;
    const char *name; // qualified
    TupleDesc columns;
    ColumnMap map;
    const char *serial; // an integer key, which gives the order of insertion; or null
    std::optional<bool> carry_over;
    const char *pending_statuses = nullptr; // a list of SQL constants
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

const char *in_server_encoding(const std::string &utf8)
{
    const std::string_view text = log::from_utf8(utf8);
    return pnstrdup(text.data(), text.size());
}

void set_pending(Adoption &adoption, const Option &option)
{
    adoption.pending_statuses = "NULL";
    for (const Option &item : option.json_type == "array" ? option.items : std::vector{option})
        adoption.pending_statuses = pg::call([&] {
            return psprintf("%s, %s", adoption.pending_statuses, quote_literal_cstr(in_server_encoding(item.text)));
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
    {"pending_status", "string or number or array", set_pending},
    {"processed_status", "string or number", set_processed},
};

void hand_over(const ColumnMap &map, HeapTuple row, TupleDesc columns, Oid table)
{
    const log::NewEvent event = map.event_of(row, columns);
    const log::CallerIdentity caller = log::become_log_owner();
    (void)emit_event(event);
    log::become_caller(caller);
    stats::count_capture(table, stats::CaptureCount::events);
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
                errhint("Call outbox.untrack() first."));
    const Value key = key_columns(table);
    const Oid type = key.count > 0 ? get_atttype(oid, get_attnum(oid, key.text())) : InvalidOid;
    Adoption adoption{oid, qualified_name(table), CreateTupleDescCopy(RelationGetDescr(table)),
                      ColumnMap::guess(RelationGetDescr(table)),
                      (type == INT8OID || type == INT4OID) && (key.count == 1 || key.is("id")) ? key.text() : nullptr};
    if (find_trigger(table, adopt_trigger_name) != nullptr)
        adoption.carry_over = false; // unmarked rows may have been sent under the previous map
    relation_close(table, NoLock);
    return adoption;
}

// Returns the number of rows.
std::int64_t carry_over(const Adoption &adoption)
{
    const ColumnMap &map = adoption.map;
    const char *pending = "true";
    const char *assignments = "";
    const auto add = [&](ColumnMap::Field marker, const char *condition, const char *value) {
        if (map.columns[marker] == nullptr)
            return;
        pending = psprintf("%s AND %s %s", pending, quote_identifier(map.columns[marker]), condition);
        assignments = psprintf("%s, %s = %s", assignments, quote_identifier(map.columns[marker]), value);
    };
    const bool has_zone = map.type_of(ColumnMap::processed_at, adoption.columns) == TIMESTAMPTZOID;
    add(ColumnMap::processed_at, "IS NULL", has_zone ? "now()" : "now() AT TIME ZONE 'UTC'");
    add(ColumnMap::processed, "IS NOT TRUE", "true");
    if (map.processed_status != nullptr)
        add(ColumnMap::status, psprintf("IN (%s)", adoption.pending_statuses),
            quote_literal_cstr(map.processed_status));
    const char *order = adoption.serial != nullptr ? adoption.serial : map.columns[ColumnMap::created_at];
    SPI_connect();
    Portal rows = SPI_cursor_open_with_args(nullptr,
                                            psprintf("SELECT * FROM %s WHERE %s ORDER BY %s, ctid", adoption.name,
                                                     pending, quote_identifier(order != nullptr ? order : "tableoid")),
                                            0, nullptr, nullptr, nullptr, false, 0);
    MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "outbox adopted row", ALLOCSET_DEFAULT_SIZES);
    std::int64_t count = 0;
    for (; SPI_cursor_fetch(rows, true, 1), SPI_processed > 0; count++) {
        SPITupleTable *fetched = SPI_tuptable;
        MemoryContext caller = MemoryContextSwitchTo(per_row);
        hand_over(map, fetched->vals[0], fetched->tupdesc, adoption.table);
        MemoryContextSwitchTo(caller);
        MemoryContextReset(per_row);
        SPI_freetuptable(fetched);
    }
    SPI_cursor_close(rows);
    if (map.has_marker())
        (void)SPI_execute(psprintf("UPDATE %s SET %s WHERE %s", adoption.name, assignments + 1, pending), false, 0);
    SPI_finish();
    return count;
}

void advise(const Adoption &adoption)
{
    if (!adoption.map.has_marker() && !adoption.carry_over)
        ereport(NOTICE, errmsg("existing rows are not sent, because no column marks them as processed"),
                errhint("Map \"processed_at\", \"processed\" or \"status\" in \"columns\", or send all rows with "
                        "\"carry_over\": true."));
    if (adoption.map.columns[ColumnMap::event_id] == nullptr)
        ereport(NOTICE, errmsg("events get new IDs, because no column of type uuid was found"),
                errhint("If a column holds UUIDs, map \"event_id\" in \"columns\"."));
}

// C++ regime. Returns the result as JSON.
std::string adopt(Adoption adoption, const std::string &options)
{
    relay::set_options(known_options, relay::options_of_json(options), adoption);
    const ColumnMap &map = adoption.map;
    if ((adoption.pending_statuses != nullptr || map.processed_status != nullptr) &&
        (adoption.pending_statuses == nullptr || map.processed_status == nullptr ||
         map.columns[ColumnMap::status] == nullptr))
        throw relay::OptionError(
            R"(options "pending_status" and "processed_status" need each other and a status column)",
            R"(If the column has another name, add "columns": {"status": "..."}.)");
    pg::call([&] {
        map.check(adoption.columns);
        advise(adoption);
    });
    log::as_owner([&] { // so that the grant of outbox.adopt() is enough
        for (const auto &trigger : {std::pair(adopt_trigger_name, "AFTER"), std::pair(mark_trigger_name, "BEFORE")})
            pg::query(pg::call([&] {
                return psprintf(
                    "CREATE OR REPLACE TRIGGER %s %s INSERT ON %s FOR EACH ROW EXECUTE FUNCTION outbox.adopted_row(%s)",
                    quote_identifier(trigger.first), trigger.second, adoption.name, map.trigger_arguments());
            }));
    });
    const bool wanted = adoption.carry_over.value_or(map.has_marker());
    const std::int64_t rows = wanted ? pg::call([&] { return carry_over(adoption); }) : 0;
    std::string members;
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (map.columns[field] != nullptr)
            relay::append_json_member(members, ColumnMap::name_of(field), map.columns[field]);
    return "{\"carried_over\":" + std::to_string(rows) + ",\"columns\":{" + members.substr(1) + "}}";
}

HeapTuple on_insert(const TriggerData &call)
{
    TupleDesc columns = RelationGetDescr(call.tg_relation);
    const ColumnMap map = ColumnMap::of_trigger(*call.tg_trigger);
    map.check(columns);
    if (TRIGGER_FIRED_BEFORE(call.tg_event))
        return map.marked(call.tg_trigtuple, columns);
    hand_over(map, call.tg_trigtuple, columns, RelationGetRelid(call.tg_relation));
    // Skipping the insert instead would break RETURNING and row counts, on which ORMs rely.
    if (!map.keep_rows) {
        TM_FailureData ignored; // another trigger has changed the row
        CommandCounterIncrement();
        (void)table_tuple_delete(call.tg_relation, &call.tg_trigtuple->t_self, GetCurrentCommandId(true), SnapshotSelf,
                                 InvalidSnapshot, true, &ignored, false);
    }
    return nullptr;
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
    if (const ErrorData *error = pg::attempt(
            [&] { ColumnMap::of_trigger(*find_trigger(table, adopt_trigger_name)).check(RelationGetDescr(table)); }))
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

Datum outbox_adopted_row(PG_FUNCTION_ARGS)
{
    const auto *call = reinterpret_cast<const TriggerData *>(fcinfo->context);
    if (!CALLED_AS_TRIGGER(fcinfo) || !TRIGGER_FIRED_FOR_ROW(call->tg_event) ||
        !TRIGGER_FIRED_BY_INSERT(call->tg_event) || call->tg_relation->rd_rel->relkind != RELKIND_RELATION)
        ereport(ERROR, errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                errmsg("function outbox.adopted_row() can only be a table's row trigger on INSERT"),
                errhint("Use outbox.adopt()."));
    return PointerGetDatum(capture::on_insert(*call));
}
