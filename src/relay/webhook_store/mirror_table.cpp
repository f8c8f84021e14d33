// The queries that run only after a failure or a TRUNCATE are planned each time, for the table's size at that moment.
// delivery_table.cpp says why a key is given as a range.
#include "relay/webhook_store/mirror_table.hpp"

#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook_store/delivery_table.hpp"

namespace outbox::webhook {

namespace {

constexpr std::size_t successor_bytes_per_load = 1 << 20;

// The successor of the delivery `earlier`. One whose transform has failed waits until it is the head of its key, and
// then follows its own retry schedule.
constexpr const char *successor_of_earlier = R"sql(
    (SELECT id, awaits_transform, queued_at FROM outbox.webhook_delivery
      WHERE webhook_id = earlier.webhook_id AND key_hash BETWEEN earlier.key_hash AND earlier.key_hash AND NOT dead AND id + 0 > earlier.id
        AND (effect = 'row' OR effect = 'replayed row' AND (effect, job_id) = (earlier.effect, earlier.job_id))
        AND (entity_type, entity_id) = (earlier.entity_type, earlier.entity_id)
        AND coalesce(event_id, message_id) <> coalesce(earlier.event_id, earlier.message_id)
        AND (NOT awaits_transform OR first_failed_at IS NULL OR next_attempt_at IS NOT NULL)
      ORDER BY key_hash DESC, id DESC LIMIT 1))sql";

// These two give the IDs of what the deliveries $2 of webhook $1 replace.
constexpr const char *earlier_of_rows = R"sql(
    SELECT d.id FROM outbox.webhook_delivery AS s, LATERAL (
               SELECT * FROM outbox.webhook_delivery WHERE webhook_id = $1 AND key_hash = s.key_hash AND NOT dead
               UNION ALL
               SELECT * FROM outbox.webhook_delivery WHERE webhook_id + 0 = $1 AND key_hash = s.key_hash AND dead AND entity_id IS NOT NULL
               OFFSET 0) AS d
     WHERE s.webhook_id = $1 AND s.id = ANY ($2) AND d.id < s.id AND (d.entity_type, d.entity_id) = (s.entity_type, s.entity_id)
       AND (s.effect = 'row' OR (d.effect, d.job_id) = (s.effect, s.job_id))
       AND coalesce(d.event_id, d.message_id) <> coalesce(s.event_id, s.message_id))sql";
constexpr const char *earlier_of_type = R"sql(
    SELECT d.id FROM outbox.webhook_delivery AS s JOIN outbox.webhook_delivery AS d USING (webhook_id, entity_type)
     WHERE webhook_id = $1 AND s.id = ANY ($2) AND d.id < s.id AND d.key_hash <> s.key_hash)sql";

void postpone_keys(WebhookId id, const std::vector<std::int64_t> &keys)
{
    pg::change(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = clock_timestamp() + '50 ms'
         WHERE webhook_id = $1 AND key_hash = ANY ($2) AND NOT dead AND next_attempt_at IS NOT NULL)sql",
               {id, keys});
}

// Returns whether all are gone. A user's open transaction may have locked dead letters to resend or discard them.
// Waiting for it would stop all webhooks, and could deadlock.
bool remove_replaced(Scheduler &scheduler, WebhookId id, const char *earlier, const std::vector<std::int64_t> &newer)
{
    using Count = std::int64_t;
    const std::string statement = std::string("WITH found AS MATERIALIZED (") + earlier + R"sql(),
        gone AS (DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1 AND id = ANY (ARRAY(
                     SELECT id FROM outbox.webhook_delivery WHERE webhook_id = $1 AND id = ANY (ARRAY(TABLE found)) FOR UPDATE SKIP LOCKED))
                 RETURNING dead, key_hash, coalesce(event_id, message_id) AS event_id)
        SELECT * FROM (SELECT (SELECT count(*) FROM found), count(*) FILTER (WHERE dead),
                              outbox.record_undelivered($1, 'replaced', array_agg(outbox.event_number(event_id))) FROM gone) AS counts
          LEFT JOIN (SELECT DISTINCT key_hash FROM gone WHERE NOT dead) AS keys ON true)sql";
    const auto rows = pg::select<Count, Count, Count, std::optional<std::int64_t>>(statement, {id, newer});
    std::vector<std::int64_t> keys; // that may have lost their head
    for (const auto &row : rows)
        if (const std::optional<std::int64_t> key = std::get<3>(row))
            keys.push_back(*key);
    schedule_heads(id, keys);
    const auto [found, dead, removed, first_key] = rows.at(0);
    if (removed > 0) {
        pg::change(R"sql(
            UPDATE outbox.webhook_state SET backlog = backlog - $2, dead = dead - $3, replaced = replaced + $2 + $3
             WHERE webhook_id = $1)sql",
                   {id, removed - dead, dead});
        scheduler.note_replaced(id, removed - dead, dead);
    }
    return removed == found;
}

struct Barrier {
    std::string entity_type;
    std::int64_t id = 0;
    std::int64_t key = 0; // which only the results of its transform share

    bool concerns(const Delivery &other) const
    {
        return other.change && other.change->entity_type == entity_type && other.key != key;
    }
};

// The oldest and the newest pending truncation of each entity type. "NOT dead" would make the index of all pending rows
// suit too.
std::vector<std::pair<Barrier, Barrier>> barriers_of(WebhookId webhook)
{
    static pg::Query<std::string, std::int64_t, std::int64_t, std::int64_t, std::int64_t> select(R"sql(
        SELECT entity_type, min(id), (min(ARRAY[id, key_hash]))[2], max(id), (max(ARRAY[id, key_hash]))[2] FROM outbox.webhook_delivery
         WHERE webhook_id = $1 AND effect = 'truncate' AND dead::integer = 0 GROUP BY entity_type)sql");
    std::vector<std::pair<Barrier, Barrier>> barriers;
    for (const auto &[type, oldest_id, oldest_key, newest_id, newest_key] : select({webhook}))
        barriers.emplace_back(Barrier{relay::in_utf8(type), oldest_id, oldest_key},
                              Barrier{relay::in_utf8(type), newest_id, newest_key});
    return barriers;
}

// Their keys are not due until the oldest truncation ends, or they would fill every load. The newest truncation need
// not wait, because it replaces all that it overtakes.
void hold_later_events(WebhookId webhook, const Barrier &oldest, const Barrier &newest,
                       std::vector<Delivery> &deliveries)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = NULL WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1)
              FROM unnest($1, $2) AS c (webhook, id))))sql");
    pg::Batch rows;
    std::erase_if(deliveries, [&](const Delivery &each) {
        const bool must_wait = oldest.concerns(each) && each.id > oldest.id && each.key != newest.key;
        if (must_wait)
            rows.add(webhook, each.id);
        return must_wait;
    });
    rows.run(update);
}

// Makes the keys due that have waited for this truncation, which has ended. Those behind the next one of its type still
// wait, so a backlog with many truncations is read only once. The newest is due too: it may have been held while this
// one was newer.
void release_later_events(const Delivery &truncation)
{
    static pg::Query<> update(R"sql(
        WITH truncations AS NOT MATERIALIZED (
            SELECT entity_type, id, key_hash FROM outbox.webhook_delivery
             WHERE webhook_id = $1 AND effect = 'truncate' AND entity_type BETWEEN $2 AND $2 AND dead::integer = 0),
        held (key) AS (
            SELECT key_hash FROM outbox.webhook_delivery
             WHERE webhook_id = $1 AND entity_type = $2 AND next_attempt_at IS NULL AND dead::integer = 0 AND id > $3
               AND id <= coalesce((SELECT id FROM truncations WHERE id > $3 ORDER BY entity_type, id LIMIT 1), 9223372036854775807)
            UNION
            (SELECT key_hash FROM truncations ORDER BY entity_type DESC, id DESC LIMIT 1))
        UPDATE outbox.webhook_delivery SET next_attempt_at = queued_at WHERE next_attempt_at IS NULL AND ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = $1 AND key_hash BETWEEN key AND key AND NOT dead
                     ORDER BY key_hash, id LIMIT 1) FROM held)))sql");
    update({truncation.webhook, relay::in_database(truncation.change->entity_type), truncation.id});
}

// A truncation is ready to be sent only when nothing else of its type is in the load or in memory.
void screen_truncation(Scheduler &scheduler, const Endpoint &endpoint, const Barrier &barrier,
                       std::vector<Delivery> &deliveries)
{
    const auto truncation = std::ranges::find(deliveries, barrier.key, &Delivery::key);
    if (truncation == deliveries.end())
        return;
    truncation->only_to_transform = endpoint.must_transform(*truncation);
    if (truncation->only_to_transform)
        return;
    const auto is_of_type = [&](const Delivery &each) { return barrier.concerns(each); };
    std::erase_if(deliveries, is_of_type);
    if (std::ranges::none_of(endpoint.queue, is_of_type) &&
        remove_replaced(scheduler, endpoint.config.id, earlier_of_type, {barrier.id}))
        return;
    std::erase_if(deliveries, [&](const Delivery &each) { return each.key == barrier.key; });
    postpone_keys(endpoint.config.id, {barrier.key});
}

struct FailedKey {
    std::int64_t head = 0;
    std::optional<std::int64_t> successor;
    bool awaits_transform = false; // the successor does
};

// The keys of a load that have a dead letter or a failed head. A pending row before the loaded head was dead when the
// load read the table, and has been resent since.
std::map<std::int64_t, FailedKey> failed_keys(const Endpoint &endpoint, const std::vector<Delivery> &deliveries)
{
    std::set<std::int64_t> seen;
    std::vector<std::int64_t> keys;
    std::vector<std::int64_t> heads;
    for (const Delivery &each : deliveries)
        if (seen.insert(each.key).second && (endpoint.state.dead > 0 || each.first_failed_at != WallTime{})) {
            keys.push_back(each.key);
            heads.push_back(each.id);
        }
    if (keys.empty())
        return {};
    const std::string query = std::string(R"sql(
        SELECT DISTINCT ON (key) key, head, successor.id, successor.awaits_transform IS TRUE
          FROM unnest($2, $3) AS c (key, head) CROSS JOIN LATERAL (
               SELECT * FROM (SELECT * FROM outbox.webhook_delivery WHERE webhook_id = $1 AND key_hash BETWEEN key AND key AND NOT dead
                               ORDER BY key_hash, id LIMIT 1) AS oldest
                WHERE first_failed_at IS NOT NULL OR id < head
               UNION ALL
               SELECT * FROM outbox.webhook_delivery WHERE webhook_id + 0 = $1 AND key_hash = key AND dead AND entity_id IS NOT NULL
               OFFSET 0) AS earlier
          LEFT JOIN LATERAL )sql") +
                              successor_of_earlier + " AS successor ON true ORDER BY key, successor.id";
    std::map<std::int64_t, FailedKey> failed;
    for (const auto &[key, head, successor, awaits_transform] :
         pg::select<std::int64_t, std::int64_t, std::optional<std::int64_t>, bool>(query,
                                                                                   {endpoint.config.id, keys, heads}))
        failed[key] = {head, successor, awaits_transform && endpoint.config.options.has_transform()};
    return failed;
}

// A key with a successor leaves this load, and stays due for the next. One without keeps only its head, because a later
// event may still become a successor.
void screen_failed_keys(Router &router, const Endpoint &endpoint, std::vector<Delivery> &deliveries)
{
    const std::map<std::int64_t, FailedKey> failed = failed_keys(endpoint, deliveries);
    std::erase_if(deliveries, [&](const Delivery &each) {
        const auto found = failed.find(each.key);
        return found != failed.end() && (found->second.successor || each.id != found->second.head);
    });
    std::vector<std::int64_t> keys;
    std::vector<std::int64_t> successors;
    std::size_t bytes = 0;
    for (const auto &[key, each] : failed) {
        if (each.successor && !each.awaits_transform) {
            keys.push_back(key);
            successors.push_back(*each.successor);
        } else if (each.successor && bytes < successor_bytes_per_load) {
            if (auto successor = read_delivery(router, endpoint.config, *each.successor)) {
                successor->only_to_transform = true;
                bytes += deliveries.emplace_back(std::move(*successor)).content->body.size();
            }
        }
    }
    if (keys.empty())
        return;
    const WebhookId id = endpoint.config.id;
    if (!remove_replaced(router.scheduler(), id, earlier_of_rows, successors))
        postpone_keys(id, keys);
}

} // namespace

void screen_for_mirror(Router &router, const Endpoint &endpoint, std::vector<Delivery> &deliveries)
{
    Scheduler &scheduler = router.scheduler();
    for (const auto &[oldest, newest] : barriers_of(endpoint.config.id)) {
        hold_later_events(endpoint.config.id, oldest, newest, deliveries);
        screen_truncation(scheduler, endpoint, newest, deliveries);
        if (oldest.key != newest.key)
            screen_truncation(scheduler, endpoint, oldest, deliveries);
    }
    screen_failed_keys(router, endpoint, deliveries);
}

// A key with a successor counts as new and untried, so that it need not wait for its turn among the failed ones.
void schedule_for_mirrors(const Changes &changes)
{
    static pg::Query<> make_due(std::string(R"sql(
        UPDATE outbox.webhook_delivery AS d SET next_attempt_at = now(), attempts = 0, queued_at = successor.queued_at
          FROM (SELECT DISTINCT * FROM unnest($1, $2)) AS c (webhook, key),
               LATERAL (SELECT ctid, * FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND key_hash BETWEEN c.key AND c.key
                           AND NOT dead ORDER BY key_hash, id LIMIT 1) AS earlier,
               LATERAL )sql") + successor_of_earlier +
                                R"sql( AS successor
         WHERE d.ctid = earlier.ctid AND earlier.first_failed_at IS NOT NULL AND (earlier.attempts > 0 OR earlier.next_attempt_at > now()))sql");
    pg::Batch keys;
    for (const auto *written : {&changes.inserted, &changes.updated, &changes.deleted})
        for (const Delivery &each : *written) {
            const bool is_pending = written != &changes.deleted && !each.dead;
            // It is still in memory, so no failed head of its key waits in the table.
            const bool is_queued = written == &changes.inserted && each.stored;
            if (is_pending && !is_queued && each.change && each.change->entity_id)
                keys.add(each.webhook, each.key);
            else if (!is_pending && each.has_effect(Effect::truncate))
                release_later_events(each);
        }
    keys.run(make_due);
}

} // namespace outbox::webhook
