#include "relay/lane/log_source.hpp"

#include "log/event_kind.hpp"
#include "pg/settings.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/claim_board.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"
#include "worker/commit_wakeup.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

namespace outbox::relay {

namespace settings = pg::settings;

LogSource::LogSource(LaneContext &lane, Ledger &ledger, Intake &intake)
    : lane_(lane), ledger_(ledger), intake_(intake), reader_(lane.place.progress.position, lane.config.limit)
{
    worker::declare_interest(lane.slot, lane.config.options.filter.hash(), lane.config.lanes);
}

// Outstanding events are reread in any case, because no parked event is retried before them.
bool LogSource::is_held() const
{
    return ledger_.parking().full() && !reader_.rereading() && !reader_.position().ahead;
}

// A probe that is on its way must not be read a second time.
bool LogSource::may_read() const
{
    return !reader_.at_limit() && !is_held() && !ledger_.has_probe();
}

bool LogSource::has_unread() const
{
    return may_read() && (!caught_up_ || !lane_entry(lane_.slot).sleeping);
}

LogSource::Time LogSource::next_deadline() const
{
    if (!may_read())
        return reader_.at_limit() || ledger_.has_probe() ? Time::max() : probes_.next_at();
    if (has_unread())
        return caught_up_ ? pace_.next() : read_at_;
    return read_at_ + poll_.current(std::chrono::milliseconds(settings::poll_interval_min),
                                    std::chrono::milliseconds(settings::poll_interval_max));
}

// A transaction may have changed the filter, and written events that only the new one passes.
bool LogSource::filter_is_current()
{
    std::string version = relay_version(lane_.identity.relay_id);
    if (version != checked_version_ && parse_options(load_options(lane_.identity.relay_id)) != lane_.config.options)
        return false;
    checked_version_ = std::move(version);
    return true;
}

std::optional<log::Position> LogSource::position_ahead()
{
    if (!lookahead_ || lane_.config.limit)
        return std::nullopt;
    return lookahead_->look(reader_.position(), settings::max_claims, settings::kilobytes(settings::max_claims_size));
}

bool LogSource::is_of_lane(const log::EventView &head) const
{
    return lane_.config.lanes == 1 ||
           lane_of(ordering_key_of(head), head.id, lane_.config.lanes) == lane_.identity.lane;
}

// Each webhook has its own inheritance.
bool LogSource::is_owed(const log::EventView &event) const
{
    const int relay_id = lane_.identity.relay_id;
    return lane_.config.options.kind == RelayKind::webhooks ? is_for_relay(event, relay_id)
                                                            : is_owed_to_relay(event, relay_id);
}

bool LogSource::is_wanted(const log::EventView &head, Passed &passed) const
{
    if (!is_of_lane(head)) {
        passed.other_lanes = true;
        return false;
    }
    if (lane_.config.options.filter.passes(head))
        return true;
    passed.filtered.add(head.id, head.event_type);
    worker::ignore_kind(lane_.slot, log::kind_of(head));
    return false;
}

bool LogSource::read_probe()
{
    std::optional<Claim> probe;
    in_transaction("looking for a probe", [&] {
        require_extension(lane_.identity);
        probes_.read_next(
            lane_.identity.relay_id, reader_,
            [&](const log::EventView &head) { return is_of_lane(head) && lane_.config.options.filter.passes(head); },
            [&](const log::EventView &event) { probe = intake_.make_claim(event, transport::Clock::now()); });
        if (probe && !filter_is_current())
            lane_.changes_seen = config_changes() - 1;
    });
    if (probe && config_changes() == lane_.changes_seen)
        ledger_.add_probe(std::move(*probe));
    return ledger_.has_probe();
}

void LogSource::look_up_keys()
{
    Parking &parking = ledger_.parking();
    std::set<std::uint64_t> unknown;
    for (const Claim &claim : chunk_)
        if (claim.key && !parking.knows(*claim.key))
            unknown.insert(*claim.key);
    if (!unknown.empty())
        for (const std::uint64_t key : find_parked_keys(lane_.identity.relay_id, unknown))
            parking.expect_rows(key);
}

void LogSource::plan_next_read(Time now, const Passed &passed)
{
    read_at_ = now;
    pace_.count_read(now, passed.other_lanes);
    if (chunk_.empty())
        return poll_.found_nothing();
    poll_.found();
    pace_.count_events(now);
    // While events keep coming, the next commit would wake the lane only to make it linger. So the lane reads again
    // without being woken. After a single event, that read would probably find nothing.
    if (chunk_.size() > 1 && lane_.config.read_linger.count() > 0)
        lane_entry(lane_.slot).sleeping = false;
}

bool LogSource::read(std::size_t room)
{
    if (const auto id = ledger_.take_delivered_probe())
        reader_.settle_ahead(*id);
    if (is_held())
        return read_probe();
    worker::await_commits();
    const Now now = Now::read();
    const log::WindowReader::Limits limits{static_cast<std::int64_t>(room), settings::kilobytes(settings::batch_bytes)};
    // The reader advances only after its claims are added: an error in between would skip a chunk.
    log::WindowReader reader = reader_;
    auto end = log::WindowReader::Chunk::more;
    Passed passed;
    bool has_overtaken = false;
    chunk_.clear();
    caught_up_ = false;
    in_transaction("reading the log", [&] {
        require_extension(lane_.identity);
        const auto take = [&](const log::EventView &event) {
            if (is_owed(event))
                chunk_.push_back(intake_.make_claim(event, now.steady));
            else
                passed.filtered.add(event.id, event.event_type);
        };
        const auto screen = [&](const log::EventView &head) { return is_wanted(head, passed); };
        std::optional<log::Position> ahead = position_ahead();
        has_overtaken = ahead.has_value();
        if (ahead)
            reader.read_ahead(std::move(*ahead), take, screen);
        else
            end = reader.read(limits, take, screen);
        if (ledger_.parking().has_rows_on_disk())
            look_up_keys();
        if (passed.filtered.total() > 0 && !filter_is_current())
            lane_.changes_seen = config_changes() - 1; // a direct UPDATE announces nothing
    });
    if (config_changes() != lane_.changes_seen)
        return false; // the chunk is read again with the new options

    if (!chunk_.empty())
        show_claims(lane_.slot, chunk_.front().id, chunk_.back().id,
                    has_overtaken ? reader.position().done : reader.position().newest(), reader_.rereading());
    for (Claim &claim : chunk_)
        intake_.add(std::move(claim), now.wall);
    const bool has_open_window = reader_.position().open || reader.position().open;
    reader_ = std::move(reader);
    ledger_.add_filtered(passed.filtered);
    caught_up_ = end == log::WindowReader::Chunk::all_read;
    plan_next_read(now.steady, passed);
    // Without a record, the events passed over would count as backlog. So would the rest of a window that this read has
    // closed without finding another event.
    if (passed.filtered.total() > 0 || passed.other_lanes || reader_.at_limit() || has_open_window)
        lane_.place.progress_recorded = false;
    return !chunk_.empty();
}

} // namespace outbox::relay
