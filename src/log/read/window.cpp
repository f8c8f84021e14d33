// The window algorithm. The position is described in position.hpp, the queries are in window_query.cpp.
//
// A cursor on an id loses events, because a lower id can commit later; a cursor on transaction ids breaks the
// order, because a lower xid can commit later. So the position is a snapshot, and the order inside a window is the
// id. The trap: a snapshot's xmax is the latest *completed* transaction plus one, so a running transaction may lie
// at or above it, in no list, and may have taken its ids long ago. The first query of a window therefore never
// looks at ids.
#include "log/read/window.hpp"

#include "log/read/window_query.hpp"
#include "pg/guard.hpp"

#include <limits>

namespace outbox::log {

namespace {

Step next_step(const Position &position)
{
    if (!position.outstanding.empty())
        return Step::reread;
    return position.open ? Step::resume : Step::fresh;
}

// As many ranges as could fill a chunk: there may be thousands, and each names at least one event as a rule.
IdRanges first_ranges(const IdRanges &all, std::int64_t count)
{
    IdRanges some;
    for (const IdRanges::Range &range : all.ranges()) {
        if (count-- == 0)
            break;
        some.append(range.first, range.last);
    }
    return some;
}

// The position behind a chunk. `asked` is what of the outstanding ids the chunk was made of.
Position advanced(Position position, Step step, const IdRanges &asked, const ChunkResult &chunk)
{
    switch (step) {
    case Step::reread:
        position.outstanding.drop_through(chunk.limited ? chunk.last : asked.ranges().back().last);
        break;
    case Step::resume:
        if (chunk.limited) {
            position.open->last = chunk.last;
        } else {
            position.done = std::move(position.open->upper);
            position.open.reset();
        }
        break;
    case Step::fresh:
        if (chunk.limited)
            position.open = OpenWindow{Snapshot::parse(chunk.snapshot), chunk.last};
        else
            position.done = Snapshot::parse(chunk.snapshot);
        break;
    }
    return position;
}

} // namespace

WindowReader::WindowReader(Position position, std::optional<Snapshot> limit)
    : position_(std::move(position)), limit_(std::move(limit))
{
}

WindowReader::Chunk WindowReader::read(const Limits &limits, const EventSink::Function &sink,
                                       const EventSink::Screen &screen)
{
    if (at_limit())
        return Chunk::all_read;
    const Step step = next_step(position_);
    const std::string limit = limit_ ? limit_->text() : "";
    const std::string done = position_.done.text();
    const std::string upper = position_.open ? position_.open->upper.text() : "";
    const IdRanges asked = first_ranges(position_.outstanding, limits.rows);
    const std::string outstanding = asked.text();
    bool has_met_ahead = false;
    const EventSink::Screen skip_ahead = [&](const EventView &head) {
        has_met_ahead |= head.id == position_.ahead;
        return head.id != position_.ahead && (!screen || screen(head));
    };
    const ChunkQuery query{
        .step = step,
        .done = done.c_str(),
        .done_xmin = position_.done.xmin,
        .done_running = position_.done.xip,
        .upper = position_.open ? upper.c_str() : nullptr,
        .last = position_.open ? position_.open->last : EventId{},
        .outstanding = outstanding.c_str(),
        .limit = limit_ ? limit.c_str() : nullptr,
        .rows = limits.rows,
        .bytes = limits.bytes,
        .is_enough = limits.is_enough,
        .screen = screen || position_.ahead ? EventSink::screen : nullptr,
    };

    EventSink events(sink, position_.ahead ? &skip_ahead : &screen);
    const ChunkResult chunk = pg::call([&] { return read_chunk(query, EventSink::show, &events); });
    events.rethrow();

    position_ = advanced(position_, step, asked, chunk);
    // Behind what was outstanding, or behind an open window, lies at least one window more.
    const bool is_all_read = step == Step::fresh && !chunk.limited;
    if (has_met_ahead || is_all_read) // the event may have been truncated
        position_.ahead.reset();
    return is_all_read ? Chunk::all_read : Chunk::more;
}

void WindowReader::read_ahead(Position ahead, const EventSink::Function &sink, const EventSink::Screen &screen)
{
    WindowReader between({.done = position_.newest()}, ahead.newest());
    between.read({.rows = std::numeric_limits<std::int64_t>::max(), .bytes = std::numeric_limits<std::size_t>::max()},
                 sink, screen);
    position_ = std::move(ahead);
}

bool WindowReader::at_limit() const
{
    return position_.done == limit_ && !position_.open && position_.outstanding.empty();
}

bool WindowReader::rereading() const
{
    return !position_.outstanding.empty();
}

} // namespace outbox::log
