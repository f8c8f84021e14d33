#include "relay/store/relay_view.hpp"

#include "log/log_owner.hpp"
#include "pg/query.hpp"
#include "relay/store/claim_board.hpp"
#include "relay/message/ordering_key.hpp"
#include "relay/store/relay_table.hpp"

namespace outbox::relay {

namespace {

// While it lives, queries read as the log's owner and in the snapshot of the query that asks.
class AsOwner {
  public:
    AsOwner() : caller_(pg::call([] { return log::become_log_owner(); })) {}
    ~AsOwner() { log::become_caller(caller_); }
    AsOwner(const AsOwner &) = delete;
    AsOwner &operator=(const AsOwner &) = delete;

  private:
    pg::CallersSnapshot snapshot_;
    log::CallerIdentity caller_;
};

} // namespace

RelayView::RelayView(int relay_id) : relay_id_(relay_id)
{
    const AsOwner scope;
    const std::optional<Relay> relay = load_relay(relay_id);
    if (!relay) {
        lanes_ = relay_id == default_relay_id && awaits_default_relay() ? 1 : 0;
        return;
    }
    lanes_ = relay->lanes;
    if (relay->at_home)
        start_ = relay->start;
    try {
        filter_ = parse_options(load_options(relay_id)).filter;
    } catch (const OptionError &) {
        // Its lanes publish nothing until somebody has put the options right: all events wait.
    }
}

int RelayView::lane_of(const log::EventView &event) const
{
    if (lanes_ == 0 || !filter_.passes(event))
        return -1;
    return relay::lane_of(ordering_key_of(event), event.id, lanes_);
}

RelayView::Lane &RelayView::lane(int number)
{
    const auto found = known_.find(number);
    if (found != known_.end())
        return found->second;
    const AsOwner scope;
    const log::Progress progress = log::load_progress(relay_id_, number).value_or(log::Progress{});
    const auto load = [=, relay_id = relay_id_](std::int64_t seq, std::int64_t count) {
        const AsOwner owner;
        return log::load_records(relay_id, number, seq, count);
    };
    return known_
        .emplace(number, Lane{.position = progress.position,
                              .reads = read_claims(relay_id_, number),
                              .settled_times = log::SettledTimes(progress.seq, load)})
        .first->second;
}

bool RelayView::has_settled(int lane, log::EventId id, std::uint64_t xid)
{
    return this->lane(lane).position.has_settled(id, xid);
}

std::optional<RecentReads::Claim> RelayView::claim_of(int lane, log::EventId id, std::uint64_t xid)
{
    return this->lane(lane).reads->claim_of(id, xid);
}

std::optional<std::int64_t> RelayView::settled_at(int lane, log::EventId id, std::uint64_t xid)
{
    Lane &asked = this->lane(lane);
    return asked.position.has_settled(id, xid) ? asked.settled_times.of(id, xid) : std::nullopt;
}

RelayView &view_of(FunctionCallInfo fcinfo, int relay_id)
{
    auto **kept = reinterpret_cast<RelayView **>(&fcinfo->flinfo->fn_extra);
    if (*kept == nullptr || (*kept)->relay_id() != relay_id) {
        auto view = std::make_unique<RelayView>(relay_id);
        auto *callback = pg::call([&] {
            return static_cast<MemoryContextCallback *>(
                MemoryContextAllocZero(fcinfo->flinfo->fn_mcxt, sizeof(MemoryContextCallback)));
        });
        callback->func = [](void *old) { delete static_cast<RelayView *>(old); };
        callback->arg = *kept = view.release();
        MemoryContextRegisterResetCallback(fcinfo->flinfo->fn_mcxt, callback);
    }
    return **kept;
}

} // namespace outbox::relay
