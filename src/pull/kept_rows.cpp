#include "pull/kept_rows.hpp"

#include "base/option_grammar.hpp"
#include "log/write/append.hpp"
#include "pg/typed_query.hpp"
#include "worker/commit_actions.hpp"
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
          FROM (SELECT *, lead(stored_at) OVER (ORDER BY pull_order) AS next
                  FROM outbox.pull_mark WHERE pull_id = $1) AS m, make_interval(secs => $2 / 1000.0) AS step
         WHERE next < now() - make_interval(secs => $2)
            OR NOT is_expired AND next < now() - step
               AND date_bin(step, next, 'epoch') = date_bin(step, stored_at, 'epoch'))))sql";

// A server that has been down gets time to deliver, and to page, before its rows expire.
constexpr const char *select_releasable = R"sql(
    SELECT CASE WHEN EXISTS (SELECT FROM outbox.pull_mark WHERE pull_id = $1)
                THEN outbox.delivered_mark($1, only_critical => false) ELSE 0 END, coalesce(max(pull_order), 0)
      FROM outbox.pull_mark, make_interval(secs => $2) AS keep_for
     WHERE pull_id = $1 AND stored_at < now() - keep_for
       AND pg_postmaster_start_time() < now() - least(keep_for / 4, '1 hour'))sql";

// A dead letter that is resent becomes pending, so both must be read in one snapshot. $2 has the rows that have not
// expired, and $3 the others.
constexpr const char *select_delivered_and_dead = R"sql(
    SELECT (SELECT outbox.delivered_mark($1, only_critical => false)), event_id
      FROM (SELECT event_id::text FROM outbox.parked WHERE state = 'dead' AND event_id = ANY ($2::uuid[])
            UNION SELECT message_id::text FROM outbox.webhook_delivery WHERE dead AND message_id = ANY ($2::uuid[])
            UNION SELECT event_id::text FROM outbox.webhook_delivery WHERE dead AND event_id = ANY ($2::uuid[])
            UNION SELECT fields ->> 'event_id' FROM outbox.pull_dead WHERE fields ->> 'event_id' = ANY ($2)
                      OR fields ->> 'event_id' = ANY ($3) AND fields -> 'unread_xmin' IS NOT NULL
            UNION SELECT NULL) AS dead)sql";

// A copy of a database can have the same OIDs, and another database can take over an address. If the same source gets a
// new identity, its kept rows are only read again.
std::string identity_of(SourceTable &source, const Plan &plan)
{
    std::string identity = source.session()
                               .select("SELECT oid FROM pg_database WHERE datname = current_database()")
                               .at(0)
                               .front()
                               .value_or("") +
                           '/' + source.shape().oid;
    for (const auto &[keyword, value] : plan.login.target.parameters)
        if (relay::is_one_of(keyword, {"host", "hostaddr", "port", "service"}))
            identity += ' ' + value;
    return identity;
}

std::int64_t pull_order_in(const SourceSession::Row &row)
{
    return std::stoll(row.front().value_or("0"));
}

} // namespace

// A crash of the source may have brought back rows that were deleted, so releasing starts again.
void KeptRows::open(SourceTable &source)
{
    numbers_.released = 0;
    is_number_compared_ = false;
    const std::string identity = identity_of(source, plan_);
    if (identity == source_)
        return;
    former_number_ = std::max(former_number_, std::exchange(numbers_, {}).seen);
    transact_("reading the pull's marks", [&] {
        former_number_ = pg::select_value<std::int64_t>(R"sql(
            WITH former AS (DELETE FROM outbox.pull_mark WHERE pull_id = $1 AND source <> $2 RETURNING pull_order)
            SELECT greatest(max(pull_order), $3) FROM former)sql",
                                                        {pull_id_, identity, former_number_});
        numbers_.seen = numbers_.recorded = pg::select_value<std::int64_t>(
            "SELECT coalesce(max(pull_order), 0) FROM outbox.pull_mark WHERE pull_id = $1", {pull_id_});
    });
    source_ = identity;
}

// The look for unseen rows follows the read of the pending ones, so it finds every row that has left them before.
SourceTable::Batch KeptRows::read(SourceTable &source)
{
    const std::string is_unseen = "pull_order > " + std::to_string(numbers_.seen);
    if (!unseen_) {
        bool has_unseen = false;
        SourceTable::Batch pending =
            source.read(SourceTable::max_rows, {{"SELECT FROM outbox.sql_edition_kept WHERE " + is_unseen + " LIMIT 1",
                                                 {},
                                                 [&](const SourceSession::Row &) { has_unseen = true; }}});
        if (!has_unseen)
            return pending;
        unseen_plan_ = plan_;
        unseen_plan_.table = "outbox.sql_edition_kept";
        unseen_plan_.order = {"pull_order"};
        unseen_.emplace(unseen_plan_, attend_).start_with_one_row();
    }
    unseen_plan_.is_pending = is_unseen;
    SourceTable::Batch batch = unseen_->read(SourceTable::max_rows);
    if (batch.rows.empty() && batch.is_all)
        unseen_.reset();
    batch.is_all = false;
    return batch;
}

// The statement fails if another puller has the lease.
SourceSession::Statement KeptRows::check_lease(const SourceLease &lease, bool records_number)
{
    const std::int64_t seen = std::max(numbers_.seen, former_number_);
    const auto compare = [this, seen](const SourceSession::Row &row) {
        has_gone_back_ |= row.front() && pull_order_in(row) < seen;
    };
    if (records_number)
        return {"SELECT outbox.check_lease($1, $2)", {lease.generation(), std::to_string(seen)}, compare};
    return {"SELECT outbox.check_lease($1)", {lease.generation()}, compare};
}

// It precedes the source's next event, so that this one has the new epoch.
void KeptRows::report_rewind()
{
    if (!has_gone_back_)
        return;
    transact_("reporting that the source went back", [&] {
        pg::change("INSERT INTO outbox.source_rewind (pull_id) VALUES ($1)", {pull_id_});
        pg::call([] { relay::announce_relay_change_at_commit(); });
        pg::warn("outbox_relay: the source of a pull went back in time",
                 "Destinations may have events of changes that the source has lost. See outbox.health().");
    });
    has_gone_back_ = false;
}

void KeptRows::flush_commits(SourceTable &source, const SourceLease &lease)
{
    source.flush_commits({check_lease(lease, false)});
    report_rewind();
}

void KeptRows::keep(SourceTable &source, const SourceLease &lease, std::span<const SourceRow> rows)
{
    numbers_.seen = unseen_ ? std::stoll(rows.back().key.front())
                            : source.keep(check_lease(lease, false), rows, numbers_.seen).value_or(numbers_.seen);
}

// The events are committed, so they all have lower IDs and transaction IDs than the mark.
void KeptRows::record()
{
    static pg::Query<> insert(R"sql(
        INSERT INTO outbox.pull_mark (pull_id, pull_order, source, last_id, next_xid)
        VALUES ($1, $2, $3, $4, pg_snapshot_xmax(pg_current_snapshot())) ON CONFLICT DO NOTHING)sql");
    static pg::Query<> thin(thin_marks);
    if (!plan_.keeps_rows() || numbers_.seen <= numbers_.recorded)
        return;
    transact_("recording the pull's mark", [&] {
        insert({pull_id_, numbers_.seen, source_, pg::call([] { return log::take_id().value; })});
        thin({pull_id_, plan_.keep_for.count()});
    });
    numbers_.recorded = numbers_.seen;
}

void KeptRows::find_releasable()
{
    static pg::Query<std::int64_t, std::int64_t> select(select_releasable);
    relay::in_transaction("finding the delivered rows", [&] {
        const bool was_losing = numbers_.expired > numbers_.delivered;
        std::tie(numbers_.delivered, numbers_.expired) = select({pull_id_, plan_.keep_for.count()}).at(0);
        if (numbers_.expired <= numbers_.delivered)
            return;
        // Health must keep paging if keep_for is raised now, because that brings no row back.
        pg::change(
            "UPDATE outbox.pull_mark SET is_expired = true WHERE pull_id = $1 AND pull_order = $2 AND NOT is_expired",
            {pull_id_, numbers_.expired});
        if (!was_losing)
            pg::warn("outbox_relay: the source of a pull no longer keeps some events that are not delivered yet",
                     "They now exist only on this server. See outbox.destinations, or raise \"keep_for\".");
    });
}

// The event IDs of the rows that a dead letter still needs. It also lowers `delivered`, if an event has become pending
// again.
std::vector<std::string> KeptRows::find_dead(const std::vector<SourceSession::Row> &rows)
{
    std::vector<std::string> unexpired;
    std::vector<std::string> expired;
    for (const SourceSession::Row &row : rows)
        (pull_order_in(row) > numbers_.expired ? unexpired : expired).push_back(row.back().value_or(""));
    std::vector<std::string> dead;
    relay::in_transaction("finding dead letters", [&] {
        for (auto &[delivered, event_id] :
             pg::select<std::int64_t, pg::Value>(select_delivered_and_dead, {pull_id_, unexpired, expired})) {
            numbers_.delivered = std::min(numbers_.delivered, delivered);
            if (event_id)
                dead.push_back(std::move(*event_id));
        }
    });
    return dead;
}

// Nothing announces that a dead letter is gone, so their rows are looked at again from time to time.
bool KeptRows::release(SourceTable &source, const SourceLease &lease)
{
    if (!std::exchange(is_number_compared_, true))
        source.session().run({check_lease(lease, true)});
    report_rewind();
    const Clock::time_point now = Clock::now();
    if (now >= next_mark_at_) {
        find_releasable(); // first, so that a row stays for a second, in which `outbox-relay tail` can see it
        record();
        next_mark_at_ = now + mark_interval;
    }
    const std::int64_t end = std::max(numbers_.delivered, numbers_.expired);
    if (numbers_.released >= end && next_sweep_at_ && now >= *next_sweep_at_) {
        numbers_.released = 0;
        next_sweep_at_.reset();
    }
    if (numbers_.released >= end)
        return false;

    const std::string after = std::to_string(numbers_.released);
    const std::vector<SourceSession::Row> rows = source.session().select(
        "SELECT pull_order, event_id FROM outbox.sql_edition_kept WHERE pull_order > $1 AND pull_order <= $2"
        " ORDER BY pull_order LIMIT $3",
        {after, std::to_string(end), std::to_string(rows_per_release)});
    const std::vector<std::string> dead = find_dead(rows);
    const std::int64_t last = rows.size() < rows_per_release ? end : pull_order_in(rows.back());
    if (last > std::max(numbers_.delivered, numbers_.expired))
        return true;
    if (rows.size() > dead.size())
        source.session().run(
            {check_lease(lease, true),
             {"DELETE FROM outbox.sql_edition_kept"
              " WHERE pull_order > $1 AND pull_order <= $2 AND event_id <> ALL ($3::uuid[])",
              {after, std::to_string(last), pg::array_text(std::vector<std::string_view>(dead.begin(), dead.end()))}}});
    numbers_.released = last;
    if (!dead.empty())
        next_sweep_at_ = next_sweep_at_.value_or(now + sweep_interval);
    return last < end;
}

} // namespace outbox::pull
