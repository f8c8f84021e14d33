#include "capture/write/capture_off.hpp"

#include "capture/json/json_writer.hpp"
#include "capture/plan/trigger_rule.hpp"
#include "capture/rule/citus.hpp"
#include "capture/rule/target.hpp"
#include "capture/event/depth_header.hpp"
#include "capture/event/tenants.hpp"
#include "capture/queue/commit_queue.hpp"
#include "log/header_names.hpp"
#include "log/write/append.hpp"
#include "pg/attempt.hpp"
#include "pg/before_commit.hpp"
#include "pg/extension.hpp"
#include "pg/read_only.hpp"

extern "C" {
#include "access/xact.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

constexpr const char *event_type = "outbox.uncaptured";
constexpr std::size_t longest_reason = 1024; // bytes

// The changes of one table in one subtransaction.
struct Uncaptured {
    Oid table;
    char *name;
    char *entity; // of its rule
    Tenants tenants;
    SubTransactionId subtransaction;
    std::int64_t changes[operation_count];
};

// In TopTransactionContext: gone with the transaction.
struct Off {
    SubTransactionId since; // the subtransaction that called capture_off()
    const char *user;
    const char *reason; // null: none was given
    // Of Uncaptured, in the order of their subtransactions: what has to be looked at when one ends is at the end. A
    // subtransaction costs what it has changed, however many there were before or are around it.
    List *tables;
};

Off *off; // null: capture is on

void write_member(StringInfo out, const char *name, const char *value)
{
    appendStringInfo(out, "\"%s\":", name);
    if (value != nullptr)
        write_json_string(out, value, strlen(value));
    else
        appendStringInfoString(out, "null");
    appendStringInfoChar(out, ',');
}

// A negative count is unknown.
void write_event(const Uncaptured &table, const char *user, const char *reason)
{
    constexpr const char *counts[operation_count] = {"inserted", "updated", "deleted", "truncated"};
    StringInfoData out;
    start_text(&out, 0);
    appendStringInfoString(&out, "{\"data\":{");
    write_member(&out, "table", table.name);
    write_member(&out, "user", user);
    write_member(&out, "reason", reason);
    for (int i = 0; i < operation_count; i++)
        appendStringInfo(&out, "%s\"%s\":%s", i > 0 ? "," : "", counts[i],
                         table.changes[i] < 0 ? "null" : psprintf(INT64_FORMAT, table.changes[i]));
    appendStringInfoString(&out, "},\"previous_attributes\":{}}");

    log::NewEvent event{};
    event.event_type = cstring_to_text(event_type);
    event.entity_type = cstring_to_text(table.entity);
    event.initiator_id = cstring_to_text(user);
    event.payload = finish_text(&out);
    event.headers = with_depth_header(nullptr);
    mark_tenants(log::tenants_header, table.tenants, &event);
    pg::despite_read_only([&] { log::append(event); });
}

Uncaptured *entry_at(int place)
{
    return static_cast<Uncaptured *>(list_nth(off->tables, place));
}

// The table's entry of the subtransaction, among the first `end`; null: there is none.
Uncaptured *find(Oid table, SubTransactionId subtransaction, int end)
{
    for (int i = end - 1; i >= 0 && entry_at(i)->subtransaction >= subtransaction; i--)
        if (entry_at(i)->table == table && entry_at(i)->subtransaction == subtransaction)
            return entry_at(i);
    return nullptr;
}

// A rule that is not understood stands in nobody's way here.
Rule rule_of(Oid table, const Trigger &trigger)
{
    Rule rule{};
    (void)pg::attempt([&] { rule = parse_trigger_rule(trigger); });
    complete_names(&rule, get_rel_name(table));
    complete_tenants(&rule, table);
    return rule;
}

Uncaptured *add(Oid table, const Trigger &trigger)
{
    const char *name = get_rel_name(table);
    const char *full_name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), name);
    const Rule rule = rule_of(table, trigger);
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    auto *entry = static_cast<Uncaptured *>(palloc0(sizeof(Uncaptured)));
    entry->table = table;
    entry->name = pstrdup(full_name);
    entry->entity = pstrdup(rule.entity.text());
    entry->tenants = rule.tenants();
    entry->subtransaction = GetCurrentSubTransactionId();
    off->tables = lappend(off->tables, entry);
    MemoryContextSwitchTo(caller);
    return entry;
}

void remove(int place)
{
    Uncaptured *entry = entry_at(place);
    off->tables = list_delete_nth_cell(off->tables, place);
    pfree(entry->name);
    pfree(entry->entity);
    pfree(entry);
}

// The parent's changes from now on.
void hand_over(int place, SubTransactionId parent)
{
    Uncaptured *entry = entry_at(place);
    Uncaptured *kept = find(entry->table, parent, place);
    if (kept == nullptr) {
        entry->subtransaction = parent;
        return;
    }
    for (int i = 0; i < operation_count; i++)
        kept->changes[i] += entry->changes[i];
    remove(place);
}

// All subtransactions have ended: a table has one entry.
void write_events()
{
    ListCell *cell = nullptr;
    foreach (cell, off->tables)
        write_event(*static_cast<Uncaptured *>(lfirst(cell)), off->user, off->reason);
    off->tables = NIL;
}

// Whoever has dropped the extension in this transaction has dropped the log.
void write_at_commit()
{
    flush_unless_flushing(); // those events come first
    if (off != nullptr && OidIsValid(pg::extension_oid()))
        write_events();
}

// The other events of the handler's transaction are captured again.
void end_with_call()
{
    if (off != nullptr)
        write_events();
    off = nullptr;
}

void on_transaction(XactEvent event, void *)
{
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE || event == XACT_EVENT_ABORT)
        off = nullptr;
}

// Subtransactions are numbered as they start, so those inside of one have higher numbers.
void on_subtransaction(SubXactEvent event, SubTransactionId id, SubTransactionId parent, void *)
{
    if (off == nullptr || (event != SUBXACT_EVENT_COMMIT_SUB && event != SUBXACT_EVENT_ABORT_SUB))
        return;
    const bool aborted = event == SUBXACT_EVENT_ABORT_SUB;
    if (aborted && off->since >= id) {
        off = nullptr;
        return;
    }
    off->since = off->since == id ? parent : off->since;
    for (int i = list_length(off->tables) - 1; i >= 0 && entry_at(i)->subtransaction >= id; i--) {
        if (aborted)
            remove(i);
        else
            hand_over(i, parent);
    }
}

// It goes into an event per table.
void check_reason(const char *reason)
{
    if (reason != nullptr && strlen(reason) > longest_reason)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("reason is too long"),
                errdetail("It has %zu bytes; %zu are allowed.", strlen(reason), longest_reason),
                errhint("Say in a sentence why consumers will miss changes."));
}

void warn_of_shards()
{
    if (has_citus() && !is_citus_worker())
        ereport(WARNING, errmsg("outbox.capture_off() has no effect on the shards of other nodes"),
                errhint("For a distributed table, disable its trigger \"%s\" within the transaction instead.",
                        row_trigger_name));
}

void turn_off(const char *reason)
{
    check_reason(reason);
    warn_of_shards();
    static bool registered = false;
    if (!registered) {
        RegisterXactCallback(on_transaction, nullptr);
        RegisterSubXactCallback(on_subtransaction, nullptr);
        registered = true;
    }
    if (log::current_depth > 0)
        log::at_end_of_call = end_with_call;
    if (off != nullptr)
        return;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    auto *fresh = static_cast<Off *>(palloc0(sizeof(Off)));
    fresh->since = GetCurrentSubTransactionId();
    fresh->user = GetUserNameFromId(GetSessionUserId(), false);
    fresh->reason = reason != nullptr ? pstrdup(reason) : nullptr;
    off = fresh;
    MemoryContextSwitchTo(caller);
}

} // namespace

bool capture_is_off()
{
    return off != nullptr;
}

void write_uncaptured(Oid table, const Trigger &trigger, const char *reason)
{
    const char *name = get_rel_name(table);
    const Rule rule = rule_of(table, trigger);
    write_event({.name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), name),
                 .entity = pstrdup(rule.entity.text()),
                 .tenants = rule.tenants(),
                 .changes = {-1, -1, -1, -1}},
                GetUserNameFromId(GetSessionUserId(), false), reason);
}

void count_uncaptured(Oid table, const Trigger &trigger, Operation operation)
{
    Uncaptured *entry = find(table, GetCurrentSubTransactionId(), list_length(off->tables));
    if (entry == nullptr) {
        entry = add(table, trigger);
        pg::before_commit(write_at_commit);
    }
    entry->changes[static_cast<int>(operation)]++;
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_capture_off)

Datum outbox_capture_off(PG_FUNCTION_ARGS)
{
    outbox::pg::require_preload();
    // At commit, the previous state of a list would include the rows that are not captured.
    if (outbox::capture::has_pending_changes())
        (void)outbox::capture::flush_pending_events();
    outbox::capture::turn_off(PG_ARGISNULL(0) ? nullptr : text_to_cstring(PG_GETARG_TEXT_PP(0)));
    PG_RETURN_VOID();
}
