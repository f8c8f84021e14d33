#include "capture/event/tenants.hpp"

#include "capture/event/key_lock.hpp"
#include "capture/event/own_header.hpp"
#include "capture/json/jsonb_build.hpp"
#include "capture/plan/diff.hpp"
#include "capture/plan/payload.hpp"
#include "capture/plan/value_context.hpp"
#include "log/header_names.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "access/genam.h"
#include "access/heapam.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

// Null values are left out.
void add_text_headers(std::initializer_list<std::pair<const char *, const text *>> headers, log::NewEvent *event)
{
    pg::compat::JsonbState state{};
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    for (const auto &[name, value] : headers)
        if (value != nullptr) {
            push_string(&state, WJB_KEY, name);
            push_string(&state, WJB_VALUE, text_to_cstring(value));
        }
    event->headers = joined_headers(event->headers, pg::compat::finish_jsonb_object(&state));
}

void add_removal(const CapturePlan &plan, const log::NewEvent &former, const Row &row, log::NewEvent *event)
{
    if (!plan.reports_removals)
        return;
    const ValueContext values(plan);
    add_text_headers({{log::former_event_type_header, plan.event_types[static_cast<int>(Operation::remove)]},
                      {log::former_entity_id_header, former.entity_id},
                      {log::former_ordering_key_header, former.ordering_key},
                      {log::former_workspace_id_header, former.workspace_id},
                      {log::former_project_id_header, former.project_id},
                      {log::former_payload_header, identity_payload(plan.identity, row)}},
                     event);
    values.leave();
}

void set_variant_of_removal(const CapturePlan &plan, const text *variant, log::NewEvent *event)
{
    constexpr std::string_view name = log::former_event_type_header;
    if (variant != nullptr && VARSIZE_ANY_EXHDR(variant) > 0 && event->headers != nullptr &&
        getKeyJsonValueFromContainer(&event->headers->root, name.data(), name.size(), nullptr) != nullptr)
        add_text_headers({{log::former_event_type_header,
                           event_type_of(text_to_cstring(variant), plan.verbs[static_cast<int>(Operation::remove)])}},
                         event);
}

// A query may show a slug or a public ID under the name of the tenant's column. That has another form than the ID.
bool shows_another_id(const text *data, const ColumnList &tenant, const text *id, Relation table)
{
    constexpr std::size_t uuid_size = 36;
    const auto form = [](std::string_view text) {
        return std::pair(text.find_first_not_of("-0123456789") == std::string_view::npos, text.size() == uuid_size);
    };
    if (tenant.count == 0)
        return false;
    LOCAL_FCINFO(call, 2);
    InitFunctionCallInfoData(*call, nullptr, 2, InvalidOid, nullptr, nullptr);
    call->args[0] = {.value = PointerGetDatum(data)};
    call->args[1] = {
        .value = CStringGetTextDatum(NameStr(TupleDescAttr(RelationGetDescr(table), tenant.columns->index)->attname))};
    const Datum member = json_object_field_text(call);
    if (call->isnull)
        return false;
    const std::string_view shown = pg::view_of(DatumGetTextPP(member));
    return shown != pg::view_of(id) && form(shown) == form(pg::view_of(id));
}

// Where this transaction has put the successor of a stored row version. That is the version's own place if it has been
// deleted, and invalid if it is still current. `copy` may be null.
ItemPointerData successor_of(Relation table, ItemPointerData place, HeapTuple *copy)
{
    HeapTupleData tuple{.t_self = place};
    ItemPointerSetInvalid(&place);
    Buffer buffer = InvalidBuffer;
    if (!heap_fetch(table, SnapshotAny, &tuple, &buffer, false))
        return place;
    LockBuffer(buffer, BUFFER_LOCK_SHARE);
    HeapTupleHeader header = tuple.t_data;
    if ((header->t_infomask & HEAP_XMAX_INVALID) == 0 && !HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask) &&
        TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(header)))
        place = header->t_ctid;
    if (copy != nullptr)
        *copy = heap_copytuple(&tuple);
    UnlockReleaseBuffer(buffer);
    return place;
}

// The row that has this one's unique key now, or null.
HeapTuple holder_of_key(Relation table, TupleTableSlot *row)
{
    const Oid oid = key_index(table);
    if (!OidIsValid(oid))
        return nullptr;
    Relation index = index_open(oid, AccessShareLock);
    ScanKeyData keys[INDEX_MAX_KEYS];
    const int count = index->rd_rel->relam == BTREE_AM_OID ? IndexRelationGetNumberOfKeyAttributes(index) : 0;
    for (int i = 0; i < count; i++) {
        const AttrNumber column = index->rd_index->indkey.values[i];
        const Oid type = index->rd_opcintype[i];
        bool is_null = false;
        const Datum value = slot_getattr(row, column, &is_null);
        ScanKeyEntryInitialize(
            &keys[i], is_null ? SK_ISNULL : 0, column, BTEqualStrategyNumber, InvalidOid, index->rd_indcollation[i],
            get_opcode(get_opfamily_member(index->rd_opfamily[i], type, type, BTEqualStrategyNumber)), value);
    }
    HeapTuple holder = nullptr;
    if (count > 0) {
        SysScanDesc scan = systable_beginscan(table, oid, true, SnapshotSelf, count, keys);
        holder = heap_copytuple(systable_getnext(scan));
        systable_endscan(scan);
    }
    index_close(index, NoLock);
    return holder;
}

// A table's index cannot find an entity that has returned under another key, or in another partition. But if its events
// wait for the commit, they show its last tenant. Only a delete makes that matter, so the list begins with the first.
struct LastTenant {
    std::array<std::uint64_t, 2> entity; // its table, and the hash of its ID
    std::uint64_t workspace;
    std::uint64_t project;
};
HTAB *last_tenants = nullptr; // in TopTransactionContext
constexpr long most_last_tenants = 200'000;

LastTenant last_tenant_of(const CapturePlan &plan, const log::NewEvent &event)
{
    const auto hash = [&](const text *value) { return key_of(plan.entity_type, pg::view_of(value)).key; };
    return {{plan.table, hash(event.entity_id)}, hash(event.workspace_id), hash(event.project_id)};
}

// For an entity whose row is gone. nullopt: no event has brought it back.
std::optional<Tenants> tenants_of_return(const CapturePlan &plan, const log::NewEvent &event)
{
    if (last_tenants == nullptr)
        return std::nullopt;
    const LastTenant own = last_tenant_of(plan, event);
    if (const auto *last = static_cast<LastTenant *>(hash_search(last_tenants, &own.entity, HASH_FIND, nullptr)))
        return Tenants{.workspace = last->workspace != own.workspace, .project = last->project != own.project};
    return hash_get_num_entries(last_tenants) < most_last_tenants ? std::nullopt : std::optional(plan.tenants);
}

// The tenants in which the row has been since the change, or another row that has taken its key. The change has locked
// both, so only this transaction can have moved them. Usually one look at the stored row shows that it has not.
Tenants later_tenants(const CapturePlan &plan, const Change &change, Relation table, const log::NewEvent &event)
{
    TupleTableSlot *row = change.new_row != nullptr ? change.new_row : change.old_row;
    if (!ItemPointerIsValid(&row->tts_tid) || table->rd_tableam != GetHeapamTableAmRoutine())
        return {};
    ItemPointerData place = row->tts_tid;
    ItemPointerData next = successor_of(table, place, nullptr);
    if (likely(!ItemPointerIsValid(&next)))
        return {};
    HeapTuple latest = holder_of_key(table, row);
    const bool is_gone = latest == nullptr;
    const std::optional<Tenants> of_return = is_gone ? tenants_of_return(plan, event) : std::nullopt;
    if (of_return && of_return->any())
        return *of_return;
    for (; is_gone && ItemPointerIsValid(&next) && !ItemPointerEquals(&next, &place);
         next = successor_of(table, place, &latest)) {
        if (ItemPointerIndicatesMovedPartitions(&next)) // nothing says to which, but the row gets an insert there
            return plan.reports_removals && !of_return ? plan.tenants : Tenants{};
        place = next;
    }
    if (latest == nullptr)
        return {};
    TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
    const Row now = row_of(plan, ExecStoreHeapTuple(latest, slot, false));
    // A link that has gone to another parent says nothing about the former one.
    const bool has_other_parent = plan.tells_of_another && any_changed(plan.entity_id, change.row, now);
    const Tenants tenants = has_other_parent ? Tenants{} : changed_tenants(plan, change.row, now);
    ExecDropSingleTupleTableSlot(slot);
    return tenants;
}

std::string_view view_of(const StringInfoData &members)
{
    return {members.data, static_cast<std::size_t>(members.len)};
}

// To the new tenant the row is new, so its answers are made without the old row. To the former one it is deleted.
// Returns false if data_query cannot do without the old row.
bool answer_for_each_tenant(const CapturePlan &plan, Change change, QueryBatch *batch, Answers *answers,
                            log::NewEvent *event)
{
    TupleTableSlot *old_row = std::exchange(change.old_row, nullptr);
    change.before_unknown = true;
    Answers own{};
    const bool found = answer(plan.queries, change, batch, &own);
    if (found && pg::view_of(own.variant) != pg::view_of(answers->variant)) {
        const int operation = static_cast<int>(change.operation);
        add_text_headers(
            {{log::arrival_event_type_header,
              pg::view_of(own.variant).empty() ? plan.event_types[operation]
                                               : event_type_of(text_to_cstring(own.variant), plan.verbs[operation])}},
            event);
    }
    if (found &&
        (pg::view_of(own.data) != pg::view_of(answers->data) || view_of(own.members) != view_of(answers->members))) {
        own.previous = answers->previous; // the webhook's lane empties that
        answers->of_arrival = new (palloc(sizeof(Answers))) Answers(own);
    }
    change.old_row = old_row;
    change.new_row = nullptr;
    if (Answers former{};
        plan.queries->has_variant && plan.reports_removals && answer(plan.queries, change, batch, &former))
        set_variant_of_removal(plan, former.variant, event);
    return found;
}

} // namespace

void mark_tenants(const char *header, Tenants tenants, log::NewEvent *event)
{
    if (tenants.any())
        event->headers = with_own_header(event->headers, header,
                                         !tenants.project     ? "\"workspace\""
                                         : !tenants.workspace ? "\"project\""
                                                              : "\"both\"");
}

log::NewEvent context_of(const CapturePlan &plan, const Row &row)
{
    const ValueContext values(plan);
    const log::NewEvent context{.entity_id = key_text(plan.entity_id, row),
                                .ordering_key = key_text(plan.ordering_key, row),
                                .workspace_id = first_text(plan.workspace_id, row),
                                .project_id = first_text(plan.project_id, row)};
    values.leave();
    return context;
}

Tenants other_tenants(const log::NewEvent &one, const log::NewEvent &other)
{
    return {.workspace = pg::view_of(one.workspace_id) != pg::view_of(other.workspace_id),
            .project = pg::view_of(one.project_id) != pg::view_of(other.project_id)};
}

// The old values come from the row before, and the initiator from the latest.
void mark_if_moved(const CapturePlan &plan, const Change &change, log::NewEvent *event)
{
    if (change.before.values == change.latest.values)
        return;
    if (const Tenants moved = changed_tenants(plan, change.before, change.latest); unlikely(moved.any())) {
        mark_tenants(log::moved_header, moved, event);
        add_removal(plan, context_of(plan, change.before), change.before, event);
    }
}

void mark_move_from(const CapturePlan &plan, const log::NewEvent &former, const Row &row, log::NewEvent *event)
{
    if (const Tenants moved = other_tenants(former, *event); moved.any()) {
        mark_tenants(log::moved_header, moved, event);
        add_removal(plan, former, row, event);
    }
}

void note_pending_tenant(const CapturePlan &plan, Operation operation, const log::NewEvent &event)
{
    if (!plan.tenants.any() || plan.queries == nullptr || !plan.queries->reads_tables || event.payload != nullptr)
        return;
    if (operation == Operation::remove && last_tenants == nullptr) {
        static MemoryContextCallback forget;
        forget = {.func = [](void *) { last_tenants = nullptr; }};
        HASHCTL layout{};
        layout.keysize = sizeof(LastTenant::entity);
        layout.entrysize = sizeof(LastTenant);
        layout.hcxt = TopTransactionContext;
        last_tenants = hash_create("outbox last tenants", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
        MemoryContextRegisterResetCallback(TopTransactionContext, &forget);
    }
    if (operation == Operation::remove || last_tenants == nullptr)
        return;
    const LastTenant last = last_tenant_of(plan, event);
    const HASHACTION action = hash_get_num_entries(last_tenants) < most_last_tenants ? HASH_ENTER : HASH_FIND;
    if (auto *entry = static_cast<LastTenant *>(hash_search(last_tenants, &last.entity, action, nullptr)))
        *entry = last;
}

void set_payload_of_arrival(const text *payload, log::NewEvent *event)
{
    add_text_headers({{log::arrival_payload_header, payload}}, event);
}

void keep_answers_in_tenant(const CapturePlan &plan, const Change &change, Relation table, QueryBatch *batch,
                            Answers *answers, log::NewEvent *event)
{
    Tenants foreign{};
    const bool has_both_rows = change.old_row != nullptr && change.new_row != nullptr;
    const Tenants moved = has_both_rows ? changed_tenants(plan, change.before, change.row) : Tenants{};
    if (unlikely(moved.any()) && !answer_for_each_tenant(plan, change, batch, answers, event))
        foreign = moved;
    // A merged event has the row's last version.
    if (plan.queries->reads_tables && !plan.coalesces)
        foreign |= later_tenants(plan, change, table, *event);
    if (answers->data != nullptr)
        foreign |= {.workspace = shows_another_id(answers->data, plan.workspace_id, event->workspace_id, table),
                    .project = shows_another_id(answers->data, plan.project_id, event->project_id, table)};
    mark_tenants(log::moved_on_header, foreign, event);
    if (change.operation != Operation::remove || moved.any())
        return;
    if (foreign.any())
        add_removal(plan, context_of(plan, change.before), change.before, event);
    set_variant_of_removal(plan, answers->variant, event);
}

} // namespace outbox::capture
