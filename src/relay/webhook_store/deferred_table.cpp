#include "relay/webhook_store/deferred_table.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::webhook {

namespace {

// Of payload for one endpoint, so that several have their turn before the scheduler must write.
constexpr std::size_t bytes_per_load = 256 << 10;

void remove_taken(const std::vector<TakenIds> &taken)
{
    static pg::Query<> erase(R"sql(
        DELETE FROM outbox.webhook_deferred WHERE webhook_id = $1 AND page = $2 AND cardinality(ids) <= $3)sql");
    static pg::Query<> shorten(R"sql(
        UPDATE outbox.webhook_deferred SET ids = ids[$3 + 1:], lowest_id = (SELECT min(id) FROM unnest(ids[$3 + 1:]) AS id)
         WHERE webhook_id = $1 AND page = $2)sql");
    static pg::Query<> record("SELECT outbox.record_undelivered($1, 'dropped', $2)");
    for (const TakenIds &each : taken) {
        if (each.count == 0)
            continue;
        erase({each.webhook, each.page, each.count});
        shorten({each.webhook, each.page, each.count});
        if (!each.lost.empty())
            record({each.webhook, each.lost});
    }
}

} // namespace

void write_deferred(const Changes &changes)
{
    static pg::Query<> append(R"sql(
        INSERT INTO outbox.webhook_deferred AS d (webhook_id, page, lowest_id, ids)
        SELECT webhook, page, lowest_id, ids::bigint[] FROM unnest($1, $2, $3, $4) AS c (webhook, page, lowest_id, ids)
            ON CONFLICT (webhook_id, page) DO UPDATE SET ids = d.ids || excluded.ids, lowest_id = least(d.lowest_id, excluded.lowest_id))sql");
    static pg::Query<> record(R"sql(
        SELECT outbox.record_undelivered(webhook, 'dropped', array_agg(outbox.event_number(event_id)))
          FROM unnest($1, $2::uuid[]) AS c (webhook, event_id) GROUP BY webhook)sql");
    remove_taken(changes.taken);
    pg::Batch rows;
    for (const auto &[page, ids] : changes.deferred)
        rows.add(page.first, page.second, std::ranges::min(ids), pg::array_text(ids));
    rows.run(append);
    for (const auto &[webhook, event_id] : changes.dropped)
        rows.add(webhook, event_id);
    rows.run(record);
}

void load_deferred(Router &router, WallTime now)
{
    static pg::Query<std::int64_t, WallTime, std::int64_t> select(R"sql(
        SELECT page, queued_at, unnest(ids[:$2::integer])
          FROM (SELECT * FROM outbox.webhook_deferred WHERE webhook_id = $1 ORDER BY page LIMIT 1) AS oldest)sql");
    Scheduler &scheduler = router.scheduler();
    const Endpoint &endpoint = scheduler.next_to_catch_up();
    const auto rows = select({endpoint.config.id, std::max<std::int64_t>(endpoint.room(), 0)});
    TakenIds taken{.webhook = endpoint.config.id};
    std::size_t bytes = 0;
    // The log is read in ascending order, but a page's IDs ascend only within each of the lane's windows.
    while (taken.count < std::ssize(rows) && bytes < bytes_per_load && !endpoint.is_held()) {
        std::vector<log::EventId> run;
        for (auto row = rows.begin() + taken.count;
             row != rows.end() && (run.empty() || run.back().value < std::get<2>(*row)); ++row)
            run.push_back({std::get<2>(*row)});
        auto next = run.begin();
        const auto pass_missing = [&](log::EventId until) {
            for (; next != run.end() && *next < until; ++next)
                taken.lost.push_back(next->value);
        };
        const auto stopped_at = relay::read_from_log(run, bytes_per_load - bytes, [&](const log::EventView &event) {
            if (endpoint.is_held() || scheduler.hold_for(taken.webhook, event, now))
                return;
            pass_missing(event.id);
            ++next;
            bytes += event.payload.size();
            router.catch_up(taken.webhook, event, std::get<1>(rows.front()), now);
        });
        if (!stopped_at && !endpoint.is_held())
            pass_missing({INT64_MAX});
        taken.page = std::get<0>(rows.front());
        taken.count += static_cast<int>(next - run.begin());
    }
    scheduler.took_deferred(std::move(taken), now);
}

// A slice that is removed before an older one is not noticed here, but by load_deferred().
std::int64_t expire_deferred(WebhookId id, State &state)
{
    static pg::Query<std::int64_t, std::int64_t, std::int64_t> expire(R"sql(
        WITH log AS MATERIALIZED (SELECT coalesce(min(id), 9223372036854775807) AS oldest FROM outbox.event),
        split AS MATERIALIZED (
            SELECT page, lost, kept, lowest_kept
              FROM outbox.webhook_deferred, log,
                   LATERAL (SELECT array_agg(id) FILTER (WHERE id < oldest), array_agg(id ORDER BY place) FILTER (WHERE id >= oldest),
                                   min(id) FILTER (WHERE id >= oldest)
                              FROM unnest(ids) WITH ORDINALITY AS u (id, place)) AS parts (lost, kept, lowest_kept)
             WHERE webhook_id = $1 AND lowest_id < oldest),
        emptied AS (DELETE FROM outbox.webhook_deferred WHERE webhook_id = $1 AND page IN (SELECT page FROM split WHERE kept IS NULL)),
        shortened AS (UPDATE outbox.webhook_deferred AS d SET ids = kept, lowest_id = lowest_kept
                        FROM split WHERE d.webhook_id = $1 AND d.page = split.page AND kept IS NOT NULL),
        total AS (SELECT sum(outbox.record_undelivered($1, 'dropped', lost))::bigint AS events FROM split)
        UPDATE outbox.webhook_state SET deferred = greatest(deferred - events, 0), dropped = dropped + events, dropped_at = now()
          FROM total WHERE webhook_id = $1 AND events > 0 RETURNING events, deferred, dropped)sql");
    std::int64_t lost = 0;
    if (const auto rows = expire({id}); !rows.empty())
        std::tie(lost, state.deferred, state.dropped) = rows.front();
    return lost;
}

std::int64_t unused_page(WebhookId id)
{
    static pg::Query<std::int64_t> select(
        "SELECT coalesce(max(page), 0) + 1 FROM outbox.webhook_deferred WHERE webhook_id = $1");
    return std::get<0>(select({id}).front());
}

} // namespace outbox::webhook
