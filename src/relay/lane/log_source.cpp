#include "relay/lane/log_source.hpp"

#include "log/event_kind.hpp"
#include "pg/settings.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/claim_board.hpp"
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
bool LogSource::may_read() const
{
    return !reader_.at_limit() && (!ledger_.parking().full() || reader_.rereading());
}

bool LogSource::has_unread() const
{
    return may_read() && (!caught_up_ || !lane_entry(lane_.slot).sleeping);
}

LogSource::Time LogSource::next_deadline() const
{
    if (!may_read())
        return Time::max();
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

bool LogSource::is_wanted(const log::EventView &head, Passed &passed) const
{
    if (lane_.config.lanes > 1 && lane_of(ordering_key_of(head), head.id, lane_.config.lanes) != lane_.identity.lane) {
        passed.other_lanes = true;
        return false;
    }
    if (lane_.config.options.filter.passes(head))
        return true;
    passed.filtered.add(head.id, head.event_type);
    worker::ignore_kind(lane_.slot, log::kind_of(head));
    return false;
}

bool LogSource::read(std::size_t room)
{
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
            if (is_for_relay(event, lane_.identity.relay_id))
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
    reader_ = std::move(reader);
    ledger_.add_filtered(passed.filtered);
    caught_up_ = end == log::WindowReader::Chunk::all_read;
    read_at_ = now.steady;
    pace_.count_read(now.steady, passed.other_lanes);
    // Without a record, the events passed over would count as backlog.
    if (passed.filtered.total() > 0 || passed.other_lanes || reader_.at_limit() || reader_.position().open)
        lane_.place.progress_recorded = false;
    chunk_.empty() ? poll_.found_nothing() : poll_.found();
    return !chunk_.empty();
}

} // namespace outbox::relay
