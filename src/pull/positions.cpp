#include "pull/positions.hpp"

#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/inheritance.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/commit_actions.hpp"
#include "worker/worker.hpp"

namespace outbox::pull {

namespace {

using Position = Positions::Position;
using ByName = Positions::ByName;

// Of all destinations together. It bounds the memory and the time of a checkpoint.
constexpr int max_owed_events = 100'000;

const Position &position_in(const ByName &positions, const std::string &name)
{
    static const Position none;
    const auto found = positions.find(name);
    return found == positions.end() ? none : found->second;
}

std::int64_t floor_in(const ByName &positions, const std::string &name)
{
    return position_in(positions, name).floor.value_or(position_in(positions, "").floor.value_or(0));
}

std::int64_t lowest_floor_in(const ByName &positions)
{
    std::int64_t lowest = floor_in(positions, "");
    for (const auto &[name, position] : positions)
        lowest = std::min(lowest, position.floor.value_or(lowest));
    return lowest;
}

bool has_owed(const ByName &positions, std::optional<std::string_view> state = std::nullopt)
{
    for (const auto &[name, position] : positions)
        for (const auto &[event_id, its_state] : position.owed)
            if (its_state == state.value_or(its_state))
                return true;
    return false;
}

// A destination keeps the position that the source has until it has passed it here. Below that floor, the source has
// only the events that some destination is owed, so a lower floor would give this destination the others' events. And
// this server knows the inherited dead letters only once it has come to them.
ByName advanced(const ByName &told, ByName own, std::int64_t inherited_through)
{
    const std::int64_t own_default = floor_in(own, "");
    for (const auto &[name, position] : told)
        own.try_emplace(name);
    for (auto &[name, position] : own) {
        const Position &before = position_in(told, name);
        position.floor = position.floor.value_or(own_default);
        if (position.floor < std::max(floor_in(told, name), before.owed.empty() ? 0 : inherited_through))
            position = {floor_in(told, name), before.owed};
    }
    const std::int64_t default_floor = floor_in(own, "");
    for (auto &[name, position] : own)
        if (!name.empty() && position.floor == default_floor)
            position.floor.reset();
    std::erase_if(own, [](const auto &entry) { return entry.second == Position{}; });
    return own;
}

// A row that was unreadable may have none.
std::vector<std::string> event_ids_of(std::span<const SourceRow> rows)
{
    std::vector<std::string> event_ids;
    event_ids.reserve(rows.size());
    for (const SourceRow &row : rows)
        event_ids.push_back(row.fields[ColumnMap::event_id].value_or("00000000-0000-0000-0000-000000000000"));
    return event_ids;
}

// Each row has a relay, if any, whether the event was skipped there, and its id in the log.
void give_up(const std::vector<std::tuple<std::optional<int>, bool, std::int64_t>> &rows)
{
    std::map<std::pair<int, relay::Reason>, std::vector<log::EventId>> dead;
    for (const auto &[relay_id, is_skipped, id] : rows)
        if (relay_id)
            dead[{*relay_id, is_skipped ? relay::Reason::skipped : relay::Reason::refused}].push_back({id});
    for (const auto &[kind, ids] : dead) {
        relay::wait_for_parked(kind.first); // outbox.drop_relay() would leave these rows behind
        relay::give_up_in_log(kind.first, ids, kind.second, relay::inherited_error);
    }
}

// The arguments of outbox.save_positions().
struct PositionChanges {
    std::string floors;
    std::string owed;
    bool frees_events = false;

    PositionChanges(const ByName &before, const ByName &after)
    {
        for (const auto &[name, position] : before)
            if (!after.contains(name))
                add(name, position, {});
        for (const auto &[name, position] : after)
            add(name, position_in(before, name), position);
    }

    void add(const std::string &name, const Position &before, const Position &after)
    {
        if (before.floor != after.floor) {
            relay::append_json_string(floors.append(floors.empty() ? "" : ","), name);
            floors.append(":").append(after.floor ? std::to_string(*after.floor) : "null");
        }
        for (const auto &[event_id, state] : before.owed)
            if (!after.owed.contains(event_id))
                add_event(name, event_id, std::nullopt);
        for (const auto &[event_id, state] : after.owed)
            if (const auto found = before.owed.find(event_id); found == before.owed.end() || found->second != state)
                add_event(name, event_id, state);
    }

    void add_event(const std::string &name, const std::string &event_id, std::optional<std::string_view> state)
    {
        relay::append_json_string(owed.append(owed.empty() ? "" : ",").append("{\"destination\":"), name);
        relay::append_json_member(owed, "event_id", event_id);
        relay::append_json_member(owed, "state", state);
        owed += '}';
        frees_events |= !state;
    }
};

} // namespace

// The numbers of one source say nothing about another. Marks without a row are those of the same source.
std::int64_t Positions::attach(const std::string &source)
{
    static pg::Query<bool, std::int64_t, bool, std::int64_t, std::int64_t> attach_source(R"sql(
        WITH other AS (SELECT FROM outbox.pull_source WHERE pull_id = $1 AND source <> $2),
             own AS (SELECT * FROM outbox.pull_source WHERE pull_id = $1 AND source = $2),
             unmarked AS (DELETE FROM outbox.pull_mark WHERE pull_id = $1 AND EXISTS (TABLE other)),
             attached AS (INSERT INTO outbox.pull_source (pull_id, source, confirmed_start, confirmed_log)
                          SELECT $1, $2, pg_postmaster_start_time(), log_id FROM outbox.installation WHERE NOT EXISTS (TABLE own)
                              ON CONFLICT (pull_id) DO UPDATE SET source = $2, checkpoint = 0, is_settled = false)
        SELECT EXISTS (TABLE own), coalesce((SELECT checkpoint FROM own), 0), (SELECT is_settled FROM own) IS TRUE,
               (SELECT coalesce(max(through), 0) FROM outbox.inherited_position WHERE source = $2 AND through IS NOT NULL),
               (SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark WHERE pull_id = $1 AND NOT EXISTS (TABLE other)))sql");
    std::int64_t seen = 0;
    context_.transact("reading the pull's marks", [&] {
        std::tie(was_attached_, checkpoint_, is_settled_, inherited_through_, seen) =
            attach_source({context_.pull_id, source}).at(0);
    });
    source_ = source;
    return seen;
}

// A server without marks reads all kept events again, so it needs the positions even if they are its own.
void Positions::confirm(SourceSession &session, std::int64_t seen, std::int64_t last_order, std::int64_t checkpoint)
{
    static pg::Query<> confirm_source(R"sql(
        UPDATE outbox.pull_source SET confirmed_start = pg_postmaster_start_time(), confirmed_log = log_id, checkpoint = $2
          FROM outbox.installation
         WHERE pull_id = $1 AND (confirmed_start, confirmed_log, checkpoint) IS DISTINCT FROM (pg_postmaster_start_time(), log_id, $2)
        RETURNING pull_id)sql");
    told_checkpoint_ = checkpoint;
    const bool is_behind = checkpoint > checkpoint_;
    has_returned_ |= is_behind && was_attached_;
    if (is_behind && was_attached_)
        revoke(); // no lane may pass over an expired event before that is a dead letter
    if (is_behind || (seen == 0 && checkpoint > 0))
        inherit(told(session), last_order);
    is_revoked_ = false;
    context_.transact("confirming the pull's source", [&] {
        if (is_behind && was_attached_)
            pg::change("UPDATE outbox.pull_source SET gap_found_at = clock_timestamp()"
                       " WHERE pull_id = $1 AND EXISTS (SELECT FROM outbox.relay WHERE options ? 'handler')",
                       {context_.pull_id});
        if (!confirm_source({context_.pull_id, std::max(checkpoint, checkpoint_)}).empty())
            pg::call([] { relay::announce_relay_change_at_commit(); });
    });
    checkpoint_ = std::max(checkpoint, checkpoint_);
}

void Positions::revoke()
{
    if (is_revoked_)
        return;
    context_.transact("holding the pulled events", [&] {
        if (pg::change("UPDATE outbox.pull_source SET confirmed_start = NULL"
                       " WHERE pull_id = $1 AND confirmed_start IS NOT NULL",
                       {context_.pull_id}) > 0)
            pg::call([] { relay::announce_relay_change_at_commit(); });
    });
    is_revoked_ = true;
}

const ByName &Positions::told(SourceSession &session)
{
    if (told_)
        return *told_;
    ByName positions;
    const auto take_floor = [&](const SourceSession::Row &row) {
        positions[row.at(0).value()].floor = std::stoll(row.at(1).value());
    };
    const auto take_event = [&](const SourceSession::Row &row) {
        positions[row.at(0).value()].owed.emplace(row.at(1).value(), row.at(2).value());
    };
    session.run({{"SELECT destination, floor FROM outbox.sql_edition_floor", {}, take_floor},
                 {"SELECT destination, event_id, state FROM outbox.sql_edition_owed", {}, take_event}});
    return told_.emplace(std::move(positions));
}

// If it is interrupted, it starts again, because the source is not confirmed yet.
void Positions::inherit(const ByName &positions, std::int64_t through)
{
    context_.transact("taking over the positions of the destinations", [&] {
        store_inherited(positions, through);
        pg::select<pg::Value>("SELECT outbox.settle_inherited($1, $2)", {source_, relay::inherited_error});
        give_up_dead(std::nullopt);
        pg::call([] { relay::announce_relay_change_at_commit(); });
    });
    inherited_through_ = through;
    for (std::optional<std::int64_t> after = 0; after; context_.attend())
        context_.transact("making dead letters of expired events", [&] { after = give_up_expired(*after); });
}

// An event's id is the time at which it was stored.
void Positions::store_inherited(const ByName &positions, std::int64_t through) const
{
    std::vector<std::string> names{""};
    std::vector<std::optional<std::int64_t>> floors{floor_in(positions, "")};
    std::vector<pg::Value> event_ids(1);
    std::vector<pg::Value> states(1);
    const auto add = [&](const std::string &name, std::optional<std::int64_t> floor, pg::Value id, pg::Value state) {
        names.push_back(name);
        floors.push_back(floor);
        event_ids.push_back(std::move(id));
        states.push_back(std::move(state));
    };
    for (const auto &[utf8_name, position] : positions) {
        const std::string name = relay::in_database(utf8_name);
        if (position.floor && !name.empty())
            add(name, position.floor, {}, {});
        for (const auto &[event_id, state] : position.owed)
            add(name, {}, event_id, state);
    }
    pg::change("DELETE FROM outbox.inherited_position WHERE source = $1", {source_});
    pg::change(R"sql(
        INSERT INTO outbox.inherited_position
        SELECT $1, destination_id, floor, CASE WHEN is_default THEN $2 END,
               CASE WHEN is_default THEN (extract(epoch FROM clock_timestamp()) - $3) * 1000000 END, event_id, state
          FROM unnest($4, $5, $6::uuid[], $7) AS p (name, floor, event_id, state) JOIN outbox.names_at_source() USING (name),
               LATERAL (SELECT name = '' AND floor IS NOT NULL) AS d (is_default))sql",
               {source_, through, context_.plan.keep_for.count(), names, floors, event_ids, states});
}

// Gives the relays their inherited dead letters, of these events or of all that are in the log.
void Positions::give_up_dead(const std::optional<std::vector<std::string>> &event_ids) const
{
    give_up(pg::select<std::optional<int>, bool, std::int64_t>(
        R"sql(
        SELECT relay_id, state = 'skipped', e.id
          FROM outbox.inherited_position JOIN outbox.relay ON relay_id = destination_id JOIN outbox.emitted AS e USING (event_id)
         WHERE source = $1 AND state <> 'pending' AND ($2 OR event_id = ANY ($3::uuid[])) ORDER BY e.id)sql",
        {source_, !event_ids, event_ids.value_or(std::vector<std::string>())}));
}

// The other server's floors have passed events that it never saw, and this one may have their only copy. They are too
// old to be sent without a decision. Returns the last id that it has looked at, or nothing at the end.
std::optional<std::int64_t> Positions::give_up_expired(std::int64_t after) const
{
    const auto rows = pg::select<std::optional<int>, bool, std::int64_t>(
        R"sql(
        SELECT r.relay_id, false, e.id
          FROM (SELECT * FROM outbox.event
                 WHERE id > $2 AND id <= (SELECT expired_id FROM outbox.inherited_position WHERE source = $1 AND through IS NOT NULL)
                 ORDER BY id LIMIT 2000) AS e
          LEFT JOIN (SELECT relay_id FROM outbox.relay WHERE NOT options ? 'webhooks' AND NOT outbox.is_dormant(relay_id)) AS r
            ON outbox.inherited_fate($1, r.relay_id, e.id, e.event_id, e.headers) = 'dead'
         ORDER BY e.id)sql",
        {source_, after});
    give_up(rows);
    return rows.empty() ? std::nullopt : std::optional(std::get<2>(rows.back()));
}

// A source that went back numbers some events again. If another server has pulled those first, the destinations here
// pass over the former copies, so the new ones are no duplicates.
void Positions::forget_renumbered(std::span<const SourceRow> rows) const
{
    if (!has_returned_ || inherited_through_ == 0)
        return;
    std::vector<std::int64_t> numbers;
    for (const SourceRow &row : rows)
        numbers.push_back(std::stoll(row.key.front()));
    pg::change(R"sql(
        DELETE FROM outbox.emitted AS m USING unnest($2::uuid[], $3) AS r (event_id, pull_order)
         WHERE m.event_id = r.event_id
           AND (SELECT outbox.pull_order_of(headers, $1) FROM outbox.event WHERE id = m.id LIMIT 1) <> r.pull_order)sql",
               {source_, event_ids_of(rows), numbers});
}

void Positions::note_appended(std::span<const SourceRow> rows)
{
    static pg::Query<> unsettle("UPDATE outbox.pull_source SET is_settled = false WHERE pull_id = $1");
    if (std::exchange(is_settled_, false)) // after a rollback, attach() reads it again
        unsettle({context_.pull_id});
    if (std::stoll(rows.front().key.front()) <= inherited_through_)
        give_up_dead(event_ids_of(rows));
}

ByName Positions::load_own()
{
    static pg::Query<std::string, std::optional<std::int64_t>, pg::Value, pg::Value> select(
        "SELECT * FROM outbox.pull_positions($1, $2, $3)");
    ByName own;
    relay::in_transaction("finding the positions of the destinations", [&] {
        for (auto &[name, floor, event_id, state] : select({context_.pull_id, source_, max_owed_events})) {
            Position &position = own[pg::utf8(name)];
            if (floor)
                position.floor = floor;
            else if (std::string &known = position.owed[event_id.value()]; known != "unread")
                known = std::move(state.value());
        }
    });
    return own;
}

// The commit also flushes what the lanes have recorded. A number is above every earlier one, even if the source has
// lost that, because a new holder's generation is the source's clock.
Positions::Checkpoint Positions::prepare_checkpoint(SourceSession &session, const std::string &generation,
                                                    std::int64_t seen)
{
    static pg::Query<> record("UPDATE outbox.pull_source SET checkpoint = $2, is_settled = $3 WHERE pull_id = $1");
    const ByName &before = told(session);
    ByName own = load_own();
    const std::int64_t lowest_own = lowest_floor_in(own);
    const bool is_settled = lowest_own >= seen && seen >= inherited_through_ && !has_owed(own, "pending");
    const bool ends_inheritance = inherited_through_ > 0 && lowest_own >= inherited_through_;
    ByName after = advanced(before, std::move(own), inherited_through_);
    const PositionChanges changes(before, after);
    const bool has_changed = !changes.floors.empty() || !changes.owed.empty();
    const std::int64_t number =
        has_changed ? std::max<std::int64_t>(checkpoint_, std::stoll(generation)) + 1 : checkpoint_;
    if (has_changed || is_settled != is_settled_ || ends_inheritance) {
        context_.transact("recording a checkpoint", [&] {
            record({context_.pull_id, number, is_settled});
            if (ends_inheritance) {
                pg::change("DELETE FROM outbox.inherited_position WHERE source = $1", {source_});
                pg::call([] { relay::announce_relay_change_at_commit(); });
            }
        });
        context_.await_standby();
    }
    checkpoint_ = number;
    is_settled_ = is_settled;
    has_owed_events_ = has_owed(after);
    if (ends_inheritance)
        inherited_through_ = 0;
    told_ = std::move(after);
    return {{"SELECT outbox.save_positions($1, $2, $3, $4, $5, $6)",
             {generation, std::to_string(seen), std::to_string(std::exchange(told_checkpoint_, number)),
              std::to_string(number), '{' + changes.floors + '}', '[' + changes.owed + ']'}},
            changes.frees_events};
}

} // namespace outbox::pull
