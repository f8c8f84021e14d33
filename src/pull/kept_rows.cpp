#include "pull/kept_rows.hpp"

#include "log/write/append.hpp"
#include "pg/typed_query.hpp"
#include "worker/worker.hpp"

namespace outbox::pull {

namespace {

constexpr std::chrono::seconds mark_interval{1};
constexpr std::chrono::seconds sweep_interval{10};
constexpr std::size_t rows_per_release = 5000;

// A mark is not needed if the next one has expired too, or has almost the same age. That leaves about a thousand.
constexpr const char *thin_marks = R"sql(
    DELETE FROM outbox.pull_mark WHERE pull_id = $1 AND pull_order = ANY (ARRAY(
        SELECT pull_order
          FROM (SELECT pull_order, stored_at, lead(stored_at) OVER (ORDER BY pull_order) AS next
                  FROM outbox.pull_mark WHERE pull_id = $1) AS m, make_interval(secs => $2 / 1000.0) AS step
         WHERE next < now() - make_interval(secs => $2)
            OR next < now() - step AND date_bin(step, next, 'epoch') = date_bin(step, stored_at, 'epoch'))))sql";

// A server that has been down gets time to deliver, and to page, before its rows expire.
constexpr const char *select_releasable = R"sql(
    SELECT outbox.delivered_mark($1, only_critical => false), coalesce(max(pull_order), 0)
      FROM outbox.pull_mark, make_interval(secs => $2) AS keep_for
     WHERE pull_id = $1 AND stored_at < now() - keep_for
       AND pg_postmaster_start_time() < now() - least(keep_for / 4, '1 hour'))sql";

constexpr const char *select_dead = R"sql(
    SELECT event_id::text FROM outbox.parked WHERE state = 'dead' AND event_id = ANY ($1::uuid[])
    UNION SELECT message_id::text FROM outbox.webhook_delivery WHERE dead AND message_id = ANY ($1::uuid[])
    UNION SELECT event_id::text FROM outbox.webhook_delivery WHERE dead AND event_id = ANY ($1::uuid[])
    UNION SELECT fields ->> 'event_id' FROM outbox.pull_dead WHERE fields ->> 'event_id' = ANY ($1))sql";

std::vector<std::string> dead_among(const std::vector<std::string> &event_ids)
{
    std::vector<std::string> dead;
    if (!event_ids.empty())
        relay::in_transaction("finding dead letters", [&] {
            for (auto &[event_id] : pg::select<std::string>(select_dead, {event_ids}))
                dead.push_back(std::move(event_id));
        });
    return dead;
}

} // namespace

void KeptRows::forget_source()
{
    unseen_.reset();
    may_have_unseen_ = true;
    released_ = 0;
}

std::vector<SourceRow> KeptRows::read_unseen(SourceTable &source)
{
    if (!seen_)
        transact_("reading the pull's mark", [&] {
            seen_ = recorded_ = pg::select_value<std::int64_t>(
                "SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark WHERE pull_id = $1", {pull_id_});
        });
    const std::string is_unseen = "pull_order > " + std::to_string(seen_.value_or(0));
    if (may_have_unseen_ && !unseen_) {
        may_have_unseen_ =
            !source.session().select("SELECT FROM outbox.sql_edition_kept WHERE " + is_unseen + " LIMIT 1").empty();
        unseen_plan_ = plan_;
        unseen_plan_.table = "outbox.sql_edition_kept";
        unseen_plan_.order = {"pull_order"};
        if (may_have_unseen_)
            unseen_.emplace(unseen_plan_, attend_);
    }
    unseen_plan_.is_pending = is_unseen;
    while (unseen_) {
        SourceTable::Batch batch = unseen_->read(SourceTable::max_rows);
        if (!batch.rows.empty())
            return std::move(batch.rows);
        if (batch.is_all) {
            unseen_.reset();
            may_have_unseen_ = false;
        }
    }
    return {};
}

void KeptRows::note_stored(const std::vector<SourceRow> &unseen)
{
    seen_ = std::stoll(unseen.back().key.front());
}

void KeptRows::keep(SourceTable &source, std::span<const SourceRow> rows)
{
    if (const std::optional<std::int64_t> highest = source.keep(rows, seen_.value_or(0)))
        seen_ = highest;
    else
        may_have_unseen_ = true;
}

// The events are committed, so they all have lower IDs and transaction IDs than the mark.
void KeptRows::record()
{
    static pg::Query<> insert(R"sql(
        INSERT INTO outbox.pull_mark (pull_id, pull_order, last_id, next_xid)
        VALUES ($1, $2, $3, pg_snapshot_xmax(pg_current_snapshot())) ON CONFLICT DO NOTHING)sql");
    static pg::Query<> thin(thin_marks);
    const std::int64_t seen = seen_.value_or(0);
    if (seen <= recorded_)
        return;
    transact_("recording the pull's mark", [&] {
        insert({pull_id_, seen, pg::call([] { return log::take_id().value; })});
        thin({pull_id_, plan_.keep_for.count()});
    });
    recorded_ = seen;
}

void KeptRows::find_releasable()
{
    static pg::Query<std::int64_t, std::int64_t> select(select_releasable);
    relay::in_transaction("finding the delivered rows", [&] {
        const bool was_losing = expired_ > delivered_;
        std::tie(delivered_, expired_) = select({pull_id_, plan_.keep_for.count()}).at(0);
        if (expired_ > delivered_ && !was_losing)
            pg::warn("outbox_relay: the source of a pull no longer keeps some events that are not delivered yet",
                     "They now exist only on this server. See outbox.destinations, or raise \"keep_for\".");
    });
}

// Nothing announces that a dead letter is gone, so their rows are looked at again from time to time.
bool KeptRows::release(SourceTable &source)
{
    const Clock::time_point now = Clock::now();
    if (now >= next_mark_at_) {
        find_releasable(); // first, so that a row stays for a second, in which `outbox-relay tail` can see it
        record();
        next_mark_at_ = now + mark_interval;
    }
    const std::int64_t end = std::max(delivered_, expired_);
    if (released_ >= end && next_sweep_at_ && now >= *next_sweep_at_) {
        released_ = 0;
        next_sweep_at_.reset();
    }
    if (released_ >= end)
        return false;

    const std::string after = std::to_string(released_);
    const std::vector<SourceSession::Row> rows = source.session().select(
        "SELECT pull_order, event_id FROM outbox.sql_edition_kept WHERE pull_order > $1 AND pull_order <= $2"
        " ORDER BY pull_order LIMIT $3",
        {after, std::to_string(end), std::to_string(rows_per_release)});
    std::vector<std::string> unexpired;
    for (const SourceSession::Row &row : rows)
        if (std::stoll(row.front().value_or("0")) > expired_)
            unexpired.push_back(row.back().value_or(""));
    const std::vector<std::string> dead = dead_among(unexpired);
    const std::int64_t last = rows.size() < rows_per_release ? end : std::stoll(rows.back().front().value_or("0"));
    if (rows.size() > dead.size())
        source.session().select("DELETE FROM outbox.sql_edition_kept"
                                " WHERE pull_order > $1 AND pull_order <= $2 AND event_id <> ALL ($3::uuid[])",
                                {after, std::to_string(last), pg::Argument(dead).text.value_or("")});
    released_ = last;
    if (!dead.empty())
        next_sweep_at_ = next_sweep_at_.value_or(now + sweep_interval);
    return last < end;
}

} // namespace outbox::pull
