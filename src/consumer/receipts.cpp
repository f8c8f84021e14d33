#include "consumer/receipts.hpp"

#include "consumer/batch_report.hpp"
#include "pg/guard.hpp"

#include <list>

extern "C" {
#include "access/xact.h"
#include "storage/ipc.h"
}

namespace outbox::consumer {

namespace {

constexpr int no_slot = -1;
constexpr const char *hidden_batch = "the client's query hid the last batch";

struct Receipt {
    Batch batch;
    std::shared_ptr<const Statement> statement;
    int slot = no_slot; // of an empty batch
    SubTransactionId received_in = GetCurrentSubTransactionId();
    SubTransactionId ended_in = InvalidSubTransactionId;
    Settlement settlement{};

    bool is_ended() const { return ended_in != InvalidSubTransactionId; }
    bool is_hidden() const { return !is_ended() && statement->plan.filters && !statement->has_returned_rows; }
};

// It is never destroyed, because a backend that exits aborts its transaction from an exit handler.
std::list<Receipt> &receipts()
{
    static auto *const oldest_first = new std::list<Receipt>;
    return *oldest_first;
}

Receipt *last_receipt_of(const std::string &relay)
{
    const auto found = std::find_if(receipts().rbegin(), receipts().rend(),
                                    [&](const Receipt &receipt) { return receipt.batch.relay.name == relay; });
    return found == receipts().rend() ? nullptr : &*found;
}

// Under the registry's lock. Returns `detail`.
const char *report_unrecorded(const SharedLane &lane, const Receipt &receipt, const char *detail)
{
    if (receipt.batch.has_searched)
        reserve_for_keeper(lane);
    return detail;
}

// Under the registry's lock. A summary of parked events may have seen the changes that are now undone.
const char *report_rolled_back(const SharedLane &lane, const Receipt &receipt)
{
    lane.state.parked.none_due_until = {};
    if (!proc_exit_inprogress)
        return report_unrecorded(lane, receipt, receipt.is_hidden() ? hidden_batch : "the last batch was rolled back");
    lane.state.suspects.disconnected(receipt.batch.deliveries.size(), receipt.batch.deliveries.front().row.id);
    return report_unrecorded(lane, receipt, "the client with the last batch disconnected");
}

const char *report_end(const SharedLane &lane, const Receipt &receipt)
{
    if (!receipt.is_ended())
        return report_unrecorded(lane, receipt,
                                 receipt.is_hidden() ? hidden_batch : "the last batch was not acknowledged");
    lane.state.recorded_at = Clock::now();
    lane.state.wanted_events = 0;
    report_committed(lane, receipt.batch, receipt.settlement);
    return receipt.settlement.outcome.is_postponed() ? "the client has postponed its events" : "";
}

// The transaction may have had several batches of a lane, and keeps the lane until the last of them goes.
void drop_last_receipt(const char *(*report)(const SharedLane &, const Receipt &))
{
    if (const Receipt &last = receipts().back(); last.slot != no_slot) {
        const relay::RegistryLock lock;
        const SharedLane lane = shared_lane_at(last.slot);
        const char *detail = report(lane, last);
        if (std::ranges::find(receipts(), last.slot, &Receipt::slot) == std::prev(receipts().end()))
            report_released(lane, detail);
    }
    receipts().pop_back();
}

// Oldest first, because each batch of a lane has continued from the one before it.
void commit_failures()
{
    for (const Receipt &receipt : receipts())
        if (receipt.slot != no_slot && receipt.is_ended()) {
            const relay::RegistryLock lock;
            share_failures(shared_lane_at(receipt.slot), receipt.settlement.failures);
        }
}

void on_subtransaction_event(SubXactEvent event, SubTransactionId ending, SubTransactionId, void *)
{
    if (event != SUBXACT_EVENT_ABORT_SUB)
        return;
    while (!receipts().empty() && receipts().back().received_in >= ending)
        drop_last_receipt(report_rolled_back);
    for (Receipt &receipt : receipts())
        if (receipt.ended_in >= ending)
            receipt.ended_in = InvalidSubTransactionId;
}

void on_transaction_event(XactEvent event, void *)
{
    const auto has_lane = [](const Receipt &receipt) { return receipt.slot != no_slot; };
    if (event == XACT_EVENT_PRE_PREPARE && std::ranges::any_of(receipts(), has_lane))
        ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("cannot PREPARE a transaction that has received events"),
                errdetail("Nothing could release its lane if the transaction were never finished."),
                errhint("Use COMMIT."));
    if (event == XACT_EVENT_COMMIT)
        commit_failures();
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE || event == XACT_EVENT_ABORT)
        while (!receipts().empty())
            drop_last_receipt(event == XACT_EVENT_ABORT ? report_rolled_back : report_end);
}

Receipt &append_receipt(Receipt receipt)
{
    static bool is_registered = false;
    if (!is_registered)
        pg::call([] {
            RegisterXactCallback(on_transaction_event, nullptr);
            RegisterSubXactCallback(on_subtransaction_event, nullptr);
        });
    is_registered = true;
    return receipts().emplace_back(std::move(receipt));
}

// A transaction may receive any number of batches. Ending one again, after a rollback, needs no payload.
void drop_payloads(Batch &batch)
{
    for (Delivery &delivery : batch.deliveries) {
        const log::EventView &whole = *delivery.event;
        log::EventView rest = whole;
        rest.payload = {};
        rest.headers.reset();
        delivery.event = std::make_unique<log::OwnedEvent>(rest);
    }
}

Receipt &open_receipt(const std::string &relay)
{
    Receipt *receipt = last_receipt_of(relay);
    if (receipt == nullptr) {
        open_relay(relay); // a wrong name or role is the likelier mistake
        throw pg::Error("this transaction has not called outbox.receive() for relay \"" + relay + "\"",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Call both in one transaction: COMMIT, ROLLBACK and autocommit end a batch. To undo the work "
                        "for one event, use a savepoint.");
    }
    if (receipt->is_ended())
        throw pg::Error("the batch of relay \"" + relay + "\" has already ended",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Call outbox.ack_events() once, with all events that were handled. The others come again with "
                        "the next outbox.receive().");
    return *receipt;
}

} // namespace

void require_no_open_batch(const std::string &relay)
{
    if (const Receipt *last = last_receipt_of(relay); last != nullptr && last->slot != no_slot && !last->is_ended())
        throw pg::Error("this transaction already has a batch of relay \"" + relay + "\"",
                        ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "Call outbox.ack_events() first.");
}

const Batch &add_receipt(Batch &&batch, const std::shared_ptr<const Statement> &statement)
{
    if (Receipt *last = last_receipt_of(batch.relay.name))
        drop_payloads(last->batch);
    Receipt &receipt = append_receipt({std::move(batch), statement});
    const relay::RegistryLock lock;
    const SharedLane lane = shared_lane(receipt.batch.relay, receipt.batch.lane);
    receipt.slot = lane.slot;
    report_taken(lane, receipt.batch);
    return receipt.batch;
}

void withdraw_receipt()
{
    drop_last_receipt(
        [](const SharedLane &lane, const Receipt &receipt) { return report_unrecorded(lane, receipt, ""); });
}

void add_empty_receipt(const ConsumerRelay &relay)
{
    if (const Receipt *last = last_receipt_of(relay.name); last == nullptr || last->is_ended())
        append_receipt({{.relay = relay}, std::make_shared<Statement>()});
}

std::optional<Failures> uncommitted_failures(int slot)
{
    const auto last = std::find_if(receipts().rbegin(), receipts().rend(),
                                   [&](const Receipt &receipt) { return receipt.slot == slot && receipt.is_ended(); });
    return last == receipts().rend() ? std::nullopt : std::optional(last->settlement.failures);
}

bool has_receipt(const std::string &relay)
{
    return last_receipt_of(relay) != nullptr;
}

std::vector<std::string> relays_with_hidden_batch()
{
    std::vector<std::string> relays;
    for (const Receipt &receipt : receipts())
        if (receipt.is_hidden())
            relays.push_back(receipt.batch.relay.name);
    return relays;
}

OpenBatch open_batch(const std::string &relay)
{
    const Receipt &receipt = open_receipt(relay);
    return {receipt.batch, *receipt.statement};
}

void end_receipt(const std::string &relay, const Outcome &outcome)
{
    Receipt &receipt = open_receipt(relay);
    if (receipt.slot != no_slot)
        receipt.settlement = end_batch(receipt.batch, outcome);
    receipt.ended_in = GetCurrentSubTransactionId();
}

} // namespace outbox::consumer
