#include "pull/kept_rows.hpp"

#include "log/write/append.hpp"
#include "pg/typed_query.hpp"
#include "worker/commit_actions.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::pull {

namespace {

constexpr std::chrono::seconds mark_interval{1};
constexpr std::chrono::seconds sweep_interval{5};
constexpr int rest_per_checkpoint = 30; // times as long as it took
constexpr std::chrono::seconds longest_checkpoint_rest{5};

// A mark is not needed if the next one has expired too, or has almost the same age. That leaves about a thousand.
constexpr const char *thin_marks = R"sql(
    DELETE FROM outbox.pull_mark WHERE pull_id = $1 AND pull_order = ANY (ARRAY(
        SELECT pull_order
          FROM (SELECT *, lead(stored_at) OVER (ORDER BY pull_order) AS next
                  FROM outbox.pull_mark WHERE pull_id = $1) AS m, make_interval(secs => $2 / 1000.0) AS step
         WHERE next < now() - make_interval(secs => $2)
            OR NOT is_expired AND next < now() - step
               AND date_bin(step, next, 'epoch') = date_bin(step, stored_at, 'epoch'))))sql";

// A server that has been down gets time to deliver, and to page, before its rows expire.
constexpr const char *select_expired = R"sql(
    SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark, make_interval(secs => $2) AS keep_for
     WHERE pull_id = $1 AND stored_at < now() - keep_for
       AND pg_postmaster_start_time() < now() - least(keep_for / 4, '1 hour'))sql";

// The topic of a note, so that the pause holds while workers take turns.
constexpr const char *checkpoint_note = "next checkpoint";

} // namespace

// A crash of the source may have brought back rows that were deleted, so releasing starts again.
void KeptRows::open(SourceTable &source, const SourceLease &lease)
{
    if (generation_ == lease.generation())
        return;
    close();
    const std::string id = lease.source() + '-' + std::to_string(context_.pull_id);
    const std::int64_t recorded = positions_.attach(id);
    if (std::exchange(source_, id) != id)
        numbers_ = {.seen = recorded, .recorded = recorded};
    numbers_.released = 0;
    generation_ = lease.generation();
    const Opened opened = catch_up(source, 0);
    positions_.confirm(source.session(), numbers_.seen, numbers_.numbered, opened.checkpoint);
    has_rows_ = !opened.is_empty || !positions_.is_settled();
}

void KeptRows::close()
{
    generation_.clear();
    kept_.reset();
    positions_.forget_source();
}

void KeptRows::stand_by()
{
    close();
    positions_.revoke();
}

// Makes kept rows of all that were numbered but not stored, and of so many new ones.
KeptRows::Opened KeptRows::catch_up(SourceTable &source, std::size_t further_rows)
{
    const SourceSession::Row row =
        source.session()
            .select("SELECT * FROM outbox.open_pull($1, $2, $3)",
                    {generation_, std::to_string(numbers_.seen), std::to_string(further_rows)})
            .at(0);
    const std::int64_t last_order = row.at(0) ? std::stoll(*row.at(0)) : numbers_.seen;
    has_gone_back_ |= last_order < numbers_.seen;
    report_rewind();
    numbers_.numbered = std::max(last_order, numbers_.seen);
    if (numbers_.numbered > numbers_.seen) {
        kept_plan_ = context_.plan;
        kept_plan_.table = "outbox.sql_edition_kept";
        kept_plan_.order = {"pull_order"};
        kept_.emplace(kept_plan_, context_.attend).start_with_one_row();
    }
    return {std::stoll(row.at(1).value()), row.at(2) == "t"};
}

// A batch with a row that is too large or unreadable goes through the table of kept rows, which is read more carefully.
SourceTable::Batch KeptRows::read(SourceTable &source)
{
    if (!kept_ && numbers_.numbered > numbers_.seen) // the last batch was not stored
        catch_up(source, 0);
    if (!kept_) {
        std::optional<SourceTable::Batch> batch = source.pull(generation_, numbers_.seen);
        if (batch && !batch->rows.empty()) {
            numbers_.numbered = std::stoll(batch->rows.back().key.front());
            has_rows_ = true;
        }
        if (batch)
            return std::move(*batch);
        catch_up(source, SourceTable::max_rows);
    }
    return kept_ ? read_kept() : SourceTable::Batch{};
}

Appended KeptRows::append(const std::string &name, std::span<const SourceRow> rows)
{
    positions_.forget_renumbered(rows);
    Appended appended = append_rows({context_.pull_id, name, context_.plan, source_}, rows);
    positions_.note_appended(rows);
    return appended;
}

// The last numbers can belong to rows that are gone.
SourceTable::Batch KeptRows::read_kept()
{
    kept_plan_.is_pending = "pull_order > " + std::to_string(numbers_.seen);
    SourceTable::Batch batch = kept_->read(SourceTable::max_rows);
    if (batch.rows.empty() && batch.is_all) {
        kept_.reset();
        numbers_.seen = numbers_.numbered;
    }
    batch.is_all = false;
    has_rows_ = true;
    return batch;
}

// It precedes the source's next event, so that this one has the new epoch.
void KeptRows::report_rewind()
{
    if (!has_gone_back_)
        return;
    context_.transact("reporting that the source went back", [&] {
        pg::change("INSERT INTO outbox.source_rewind (pull_id) VALUES ($1)", {context_.pull_id});
        pg::call([] { relay::announce_relay_change_at_commit(); });
        pg::warn("outbox_relay: the source of a pull went back in time",
                 "Destinations may have events of changes that the source has lost. See outbox.health().");
    });
    has_gone_back_ = false;
}

// The events are committed, so they all have lower IDs and transaction IDs than the mark.
void KeptRows::record()
{
    static pg::Query<> insert(R"sql(
        INSERT INTO outbox.pull_mark (pull_id, pull_order, source, last_id, next_xid)
        VALUES ($1, $2, $3, $4, pg_snapshot_xmax(pg_current_snapshot())) ON CONFLICT DO NOTHING)sql");
    static pg::Query<> thin(thin_marks);
    if (!context_.plan.keeps_rows() || numbers_.seen <= numbers_.recorded)
        return;
    context_.transact("recording the pull's mark", [&] {
        insert({context_.pull_id, numbers_.seen, source_, pg::call([] { return log::take_id().value; })});
        thin({context_.pull_id, context_.plan.keep_for.count()});
    });
    numbers_.recorded = numbers_.seen;
}

void KeptRows::find_expired()
{
    static pg::Query<std::int64_t> select(select_expired);
    const int pull_id = context_.pull_id;
    std::int64_t expired = 0;
    relay::in_transaction("finding the expired rows", [&] {
        std::tie(expired) = select({pull_id, context_.plan.keep_for.count()}).at(0);
        if (expired <= numbers_.expired)
            return;
        const bool loses =
            expired > pg::select_value<std::int64_t>("SELECT outbox.delivered_mark($1, false)", {pull_id});
        // Health must keep paging if keep_for is raised now, because that brings no row back.
        if (loses)
            pg::change("UPDATE outbox.pull_mark SET is_expired = true WHERE pull_id = $1 AND pull_order = $2",
                       {pull_id, expired});
        if (!std::exchange(is_losing_, loses) && loses)
            pg::warn("outbox_relay: the source of a pull no longer keeps some events that are not delivered yet",
                     "They now exist only on this server. See outbox.destinations, or raise \"keep_for\".");
    });
    needs_sweep_ |= expired > numbers_.expired && positions_.has_owed_events();
    numbers_.expired = expired;
}

SourceSession::Statement KeptRows::release_statement()
{
    return {"SELECT * FROM outbox.release_events($1, $2, $3)",
            {generation_, std::to_string(numbers_.released), std::to_string(numbers_.expired)},
            [this](const SourceSession::Row &row) {
                numbers_.released = std::stoll(row.at(0).value());
                has_more_to_release_ = row.at(1) == "t";
            }};
}

// Finding many owed events takes a while, so checkpoints then become rarer.
void KeptRows::checkpoint(SourceTable &source)
{
    find_expired();
    const Clock::time_point began = Clock::now();
    Positions::Checkpoint next = positions_.prepare_checkpoint(source.session(), generation_, numbers_.seen);
    const Clock::time_point now = Clock::now();
    worker::notes::add_time(checkpoint_note, began + std::min<Clock::duration>(rest_per_checkpoint * (now - began),
                                                                               longest_checkpoint_rest));
    needs_sweep_ |= next.frees_events;
    if (needs_sweep_ && !has_more_to_release_ && now >= next_sweep_at_) {
        numbers_.released = 0;
        needs_sweep_ = false;
        next_sweep_at_ = now + sweep_interval;
    }
    source.session().run({std::move(next.statement), release_statement()});
    has_rows_ = !positions_.is_settled() || positions_.has_owed_events() || needs_sweep_ || has_more_to_release_;
}

// The checkpoint precedes the mark, so that a row stays for a second, in which `outbox-relay tail` can see it.
bool KeptRows::release(SourceTable &source)
{
    if (const Clock::time_point now = Clock::now(); now >= next_mark_at_) {
        if (has_rows_ && now >= worker::notes::find_time(checkpoint_note).value_or(now))
            checkpoint(source);
        record();
        next_mark_at_ = Clock::now() + mark_interval;
    } else if (has_more_to_release_) {
        source.session().run({release_statement()});
    }
    return has_more_to_release_;
}

} // namespace outbox::pull
