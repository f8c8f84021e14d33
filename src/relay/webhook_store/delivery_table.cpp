// The plans are made while the table is empty. Subqueries with LIMIT force an index probe per row, whatever the
// statistics. If those say that all rows have one key, the primary key seems to find any key's oldest row at once. So a
// query gives the key as a range, and asks for an order that only the index of keys has.
#include "relay/webhook_store/delivery_table.hpp"

#include "log/utf8.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook_store/event_reader.hpp"
#include "relay/webhook_store/mirror_table.hpp"

namespace outbox::webhook {

namespace {

constexpr std::size_t statement_bytes = 1 << 20;

std::string_view from_utf8(std::string_view text)
{
    return pg::call([&] { return log::from_utf8(text); });
}

std::array<std::optional<std::string_view>, 3> mirror_columns(const Delivery &delivery)
{
    if (!delivery.change)
        return {};
    const auto &[effect, entity_type, entity_id] = *delivery.change;
    return {effect_names.at(static_cast<std::size_t>(effect)), from_utf8(entity_type),
            entity_id ? std::optional(from_utf8(*entity_id)) : std::nullopt};
}

std::shared_ptr<const MirrorChange> stored_change(const std::string &effect, const std::string &entity_type,
                                                  const pg::Value &entity_id)
{
    return std::make_shared<MirrorChange>(
        MirrorChange{static_cast<Effect>(std::ranges::find(effect_names, effect) - effect_names.begin()),
                     relay::in_utf8(entity_type), entity_id ? pg::Value(relay::in_utf8(*entity_id)) : std::nullopt});
}

void insert(std::vector<Delivery> &deliveries)
{
    static pg::Query<> statement(R"sql(
        INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, attempts, dead, message_id, event_type, content_type, body, queued_at,
                                             next_attempt_at, first_failed_at, job_id, headers, awaits_transform, event_id,
                                             effect, entity_type, entity_id, event_number, made_by, part, has_next_part, late)
        SELECT webhook, id, key, attempts, dead, message_id, event_type, content_type, body, coalesce(queued_at, now()),
               CASE WHEN due IS NOT NULL AND (SELECT id FROM outbox.webhook_delivery
                                               WHERE webhook_id = c.webhook AND key_hash BETWEEN c.key AND c.key AND NOT dead
                                               ORDER BY key_hash, id LIMIT 1) IS NULL
                    THEN due END,
               first_failed_at, job_id, headers, awaits_transform, event_id, effect, entity_type, entity_id,
               nullif(event, 0), nullif(made_by, 0), part, has_next_part, late
          -- In FROM, each unnest() would first copy its array into a tuplestore.
          FROM (SELECT unnest($1), unnest($2), unnest($3), unnest($4), unnest($5), unnest($6)::uuid, unnest($7), unnest($8), unnest($9),
                       unnest($10), unnest($11), unnest($12), unnest($13), unnest($14), unnest($15)::uuid, unnest($16), unnest($17),
                       unnest($18), unnest($19), unnest($20), unnest($21), unnest($22), unnest($23), unnest($24))
               AS c (webhook, id, key, attempts, dead, message_id, event_type, content_type, body, due, first_failed_at, job_id, headers,
                     awaits_transform, event_id, queued_at, effect, entity_type, entity_id, event, made_by, part, has_next_part, late))sql");
    std::ranges::sort(deliveries, {}, &Delivery::id);
    std::set<std::pair<WebhookId, std::int64_t>> keys;
    pg::Batch rows;
    std::size_t bytes = 0;
    // Many are added at the same time. Distinct times let the index tell which key is the newest.
    WallTime::duration lead(deliveries.size());
    for (const Delivery &each : deliveries) {
        --lead;
        const WallTime due = each.first_failed_at == WallTime{} && each.next_attempt != WallTime{}
                                 ? each.next_attempt - lead
                                 : each.next_attempt;
        const Content &content = *each.content;
        const bool first = !each.dead && keys.emplace(each.webhook, each.key).second;
        const auto [effect, entity_type, entity_id] = mirror_columns(each);
        const auto body = each.must_keep_body() ? std::optional(from_utf8(content.body)) : std::nullopt;
        rows.add(each.webhook, each.id, each.key, each.attempts, each.dead, content.message_id,
                 relay::in_database(content.event_type), content.content_type, body, first ? due : WallTime{},
                 each.first_failed_at, content.job,
                 each.event == 0 ? std::optional(from_utf8(each.context)) : std::nullopt, each.awaits_transform,
                 content.event_id, each.queued_at, effect, entity_type, entity_id, each.event, each.made_by, each.part,
                 each.has_next_part, each.late);
        if ((bytes += body.value_or("").size()) > statement_bytes) {
            rows.run(statement);
            bytes = 0;
        }
    }
    rows.run(statement);
}

// The row stays, so it remains the one that is due if it was. Without an event, its body is the only envelope.
void write_transformed(const std::vector<Delivery> &deliveries)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery AS d
           SET body = c.body, made_by = c.made_by, has_next_part = c.has_next_part, awaits_transform = false, attempts = 0,
               first_failed_at = NULL, envelope = CASE WHEN event_number IS NULL THEN d.body END
          FROM unnest($1, $2, $3, $4, $5) AS c (webhook, id, body, made_by, has_next_part),
               LATERAL (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1) AS found
         WHERE d.ctid = found.ctid)sql");
    pg::Batch rows;
    for (const Delivery &each : deliveries)
        rows.add(each.webhook, each.id, from_utf8(each.content->body), each.made_by, each.has_next_part);
    rows.run(update);
}

void write_first_failures(const std::vector<Delivery> &deliveries)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery AS d SET first_failed_at = c.at
          FROM unnest($1, $2, $3) AS c (webhook, id, at),
               LATERAL (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1) AS found
         WHERE d.ctid = found.ctid AND d.first_failed_at IS DISTINCT FROM c.at)sql");
    pg::Batch rows;
    for (const Delivery &each : deliveries)
        if (each.first_failed_at != WallTime{})
            rows.add(each.webhook, each.id, each.first_failed_at);
    rows.run(update);
}

void write_deaths(const std::vector<Death> &deaths)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery AS d SET died_at = c.at, last_error = c.error, body = coalesce(d.body, c.body), skipped = c.skipped
          FROM unnest($1, $2, $3, $4, $5, $6) AS c (webhook, id, at, error, body, skipped),
               LATERAL (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1) AS found
         WHERE d.ctid = found.ctid)sql");
    pg::Batch rows;
    for (const Death &each : deaths)
        rows.add(each.webhook, each.id, each.at, relay::in_database(each.error), from_utf8(each.content->body),
                 each.skipped);
    rows.run(update);
}

void write_recoveries(const Changes &changes)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = now()
         WHERE webhook_id = $1 AND next_attempt_at > now() AND first_failed_at >= $2)sql");
    for (const auto &[id, since] : changes.recovered)
        update({id, since});
}

// The rows are pairs of a webhook and a key.
void schedule_keys(pg::Batch &keys)
{
    static pg::Query<> schedule(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = now() WHERE next_attempt_at IS NULL AND ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND key_hash BETWEEN c.key AND c.key AND NOT dead
                     ORDER BY key_hash, id LIMIT 1)
              FROM (SELECT DISTINCT * FROM unnest($1, $2)) AS c (webhook, key))))sql");
    keys.run(schedule);
}

using DueQuery = pg::Query<std::int64_t, std::int64_t, int, std::string, std::string, std::string, std::string,
                           WallTime, WallTime, std::string, bool, std::optional<std::int64_t>, pg::Value, int, bool,
                           pg::Value, pg::Value, pg::Value, std::int64_t, std::int64_t, bool>;

// For DueQuery.
constexpr const char *select_list = R"sql(
        SELECT id, key_hash, attempts, message_id, event_type, content_type, coalesce(body, ''), queued_at, first_failed_at,
               coalesce(headers, ''), awaits_transform, job_id, event_id, part, has_next_part, effect, entity_type, entity_id,
               coalesce(event_number, 0), coalesce(made_by, 0), late)sql";

// Gives a row what today's options make of its event. A transform's result stays, unless the transform has changed.
// It also stays without a transform, which may have hidden something.
void refresh(Delivery &row, Delivery made, std::int64_t current_transform)
{
    row.context = std::move(made.context);
    row.origin = made.origin;
    if (row.made_by != 0 && (current_transform == 0 || row.made_by == current_transform))
        return;
    row.made_by = 0;
    row.awaits_transform = made.awaits_transform;
    Content content = *made.content;
    content.message_id = row.content->message_id;
    content.event_id = row.content->event_id;
    row.content = std::make_shared<Content>(std::move(content));
}

// Leaves out the rows behind the reader's limit, which stay due, and those that cannot be sent.
std::vector<Delivery> with_events(Router &router, const Config &config, std::vector<Delivery> rows)
{
    const std::int64_t current_transform = rows.empty() ? 0 : transform_version(config.options);
    EventReader reader(rows);
    std::vector<Delivery> deliveries;
    for (Delivery &row : rows) {
        if (row.event != 0) {
            if (!reader.may_read(row.event))
                break;
            const log::EventView *event = reader.read(row.event);
            auto made = event != nullptr ? router.remake(config, *event) : std::nullopt;
            if (!made) {
                router.scheduler().forget(std::move(row), event == nullptr, relay::wall_now());
                continue;
            }
            refresh(row, std::move(*made), current_transform);
        }
        deliveries.push_back(std::move(row));
    }
    return deliveries;
}

std::vector<Delivery> read_rows(const Config &config, DueQuery &select, const pg::Arguments &arguments)
{
    std::vector<Delivery> deliveries;
    for (const auto &[id, key, attempts, message_id, event_type, content_type, body, queued_at, first_failed_at,
                      headers, awaits_transform, job, event_id, part, has_next_part, effect, entity_type, entity_id,
                      event, made_by, late] : select(arguments))
        deliveries.push_back(
            {.webhook = config.id,
             .id = id,
             .key = key,
             .content = std::make_shared<Content>(
                 Content{message_id, relay::in_utf8(event_type), content_type, relay::in_utf8(body), job, event_id}),
             .event = event,
             .context = relay::in_utf8(headers),
             .change = config.options.mirror && effect ? stored_change(*effect, entity_type.value_or(""), entity_id)
                                                       : nullptr,
             .attempts = attempts,
             .first_failed_at = first_failed_at,
             .queued_at = queued_at,
             .made_by = made_by,
             .part = part,
             .has_next_part = has_next_part,
             .awaits_transform = awaits_transform,
             .late = late,
             .stored = true});
    return deliveries;
}

// $4 asks for untried keys. No index tells them from the others, so the search reads only the two ends of the due keys.
// New events are at the recent end. A key that fails moves there too, which leaves an untried backlog at the other.
// The preferred keys in $6 go first, even for a retry, unless $8 asks for a probe. With $7, the search at the recent
// end takes its oldest keys.
std::string due_deliveries()
{
    return std::string(R"sql(
        WITH heads AS NOT MATERIALIZED (SELECT key_hash, attempts, next_attempt_at FROM outbox.webhook_delivery
                                         WHERE webhook_id = $1 AND next_attempt_at <= now() AND key_hash <> ALL ($2)),
        keys AS (SELECT DISTINCT key_hash FROM (
                     (SELECT key_hash FROM heads WHERE NOT $4 ORDER BY next_attempt_at LIMIT $3)
                     UNION ALL
                     (SELECT key_hash FROM unnest($6) WITH ORDINALITY AS promising (key, place),
                             LATERAL (SELECT key_hash, attempts, next_attempt_at FROM outbox.webhook_delivery
                                       WHERE webhook_id = $1 AND key_hash BETWEEN key AND key AND NOT dead
                                       ORDER BY key_hash, id LIMIT 1) AS head
                       WHERE $4 AND (attempts = 0 OR NOT $8) AND next_attempt_at <= now() AND key_hash <> ALL ($2) ORDER BY place DESC)
                     UNION ALL
                     (SELECT key_hash FROM (TABLE heads ORDER BY next_attempt_at DESC LIMIT $5) AS newest WHERE $4 AND attempts = 0
                       ORDER BY CASE WHEN $7 THEN next_attempt_at END, next_attempt_at DESC)
                     UNION ALL
                     SELECT key_hash FROM (TABLE heads ORDER BY next_attempt_at LIMIT $5) AS oldest WHERE $4 AND attempts = 0
                     LIMIT $3) AS found))sql")
        .append(select_list)
        .append(R"sql(
          FROM (SELECT d.*, sum(octet_length(body)) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
                  FROM keys, LATERAL (SELECT * FROM outbox.webhook_delivery
                                       WHERE webhook_id = $1 AND key_hash BETWEEN keys.key_hash AND keys.key_hash AND NOT dead
                                       ORDER BY key_hash, id LIMIT (SELECT $3 / count(*) FROM keys)) AS d) AS due
         WHERE coalesce(bytes_before, 0) < 1000000 ORDER BY id)sql");
}

void end_failure_without_cause(WebhookId id)
{
    pg::change(R"sql(
        UPDATE outbox.webhook_state SET failing_since = NULL
         WHERE webhook_id = $1 AND failing_since IS NOT NULL
           AND NOT EXISTS (SELECT FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead AND first_failed_at IS NOT NULL))sql",
               {id});
}

} // namespace

void write_deliveries(Changes &changes)
{
    static pg::Query<> erase(R"sql(
        DELETE FROM outbox.webhook_delivery WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1)
              FROM unnest($1, $2) AS c (webhook, id))))sql");
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery AS d SET attempts = c.attempts, dead = c.dead,
               next_attempt_at = CASE WHEN NOT c.dead AND c.id = (SELECT id FROM outbox.webhook_delivery
                                           WHERE webhook_id = c.webhook AND key_hash BETWEEN c.key AND c.key AND NOT dead
                                           ORDER BY key_hash, id LIMIT 1)
                                      THEN due END
          FROM unnest($1, $2, $3, $4, $5, $6) AS c (webhook, id, key, attempts, dead, due),
               LATERAL (SELECT ctid FROM outbox.webhook_delivery WHERE webhook_id = c.webhook AND id = c.id LIMIT 1) AS found
         WHERE d.ctid = found.ctid)sql");
    pg::Batch rows;
    pg::Batch keys;
    for (const Delivery &each : changes.deleted) {
        rows.add(each.webhook, each.id);
        keys.add(each.webhook, each.key);
    }
    rows.run(erase);
    write_transformed(changes.transformed);
    for (const Delivery &each : changes.updated) {
        rows.add(each.webhook, each.id, each.key, each.attempts, each.dead, each.next_attempt);
        keys.add(each.webhook, each.key);
    }
    rows.run(update);
    schedule_keys(keys);
    insert(changes.inserted);
    write_first_failures(changes.updated);
    write_deaths(changes.deaths);
    write_recoveries(changes);
    schedule_for_mirrors(changes);
}

void load_deliveries(Router &router)
{
    static DueQuery select(due_deliveries());
    static pg::Query<WallTime> next(R"sql(
        SELECT next_attempt_at FROM outbox.webhook_delivery
         WHERE webhook_id = $1 AND next_attempt_at IS NOT NULL AND key_hash <> ALL ($2)
         ORDER BY next_attempt_at LIMIT 1)sql");
    Scheduler &scheduler = router.scheduler();
    const Endpoint &endpoint = scheduler.next_to_refill();
    const WebhookId id = endpoint.config.id;
    std::set<std::int64_t> keys;
    for (const Delivery &delivery : endpoint.queue)
        keys.insert(delivery.key);
    const std::vector in_memory(keys.begin(), keys.end());
    const bool wants_untried = endpoint.search.load == Try::first;

    std::vector<Delivery> deliveries =
        read_rows(endpoint.config, select,
                  {id, in_memory, scheduler.load_size(endpoint), wants_untried, Search::depth,
                   endpoint.preferred_keys(), endpoint.policy.probes_oldest(), endpoint.policy.is_backing_off()});
    if (!deliveries.empty()) {
        deliveries = with_events(router, endpoint.config, std::move(deliveries));
        if (endpoint.config.options.mirror)
            screen_for_mirror(router, endpoint, deliveries);
        if (deliveries.empty())
            return scheduler.load_again(id);
    }
    if (!deliveries.empty() || wants_untried)
        return scheduler.loaded(id, std::move(deliveries), {});
    const auto later = next({id, in_memory});
    scheduler.loaded(id, {}, later.empty() ? WallTime::max() : std::get<0>(later.front()));
}

std::optional<Delivery> read_delivery(Router &router, const Config &config, std::int64_t id)
{
    static DueQuery select(std::string(select_list) +
                           " FROM outbox.webhook_delivery WHERE webhook_id = $1 AND id = $2 LIMIT 1");
    std::vector<Delivery> found = with_events(router, config, read_rows(config, select, {config.id, id}));
    return found.empty() ? std::nullopt : std::optional(std::move(found.front()));
}

// Nothing is known of the functions that the transform calls, or of the tables that it reads.
std::int64_t transform_version(const Options &options)
{
    static pg::Query<std::int64_t> select(R"sql(
        SELECT hashtextextended(($1, $2, prosrc, proconfig, pg_get_function_sqlbody(oid))::text, 0) | 1 FROM pg_proc
         WHERE oid = to_regprocedure($1 || '(jsonb, text)'))sql");
    if (!options.has_transform())
        return 0;
    const auto rows = select({relay::in_database(options.transform.function), options.sends_lines});
    return rows.empty() ? 0 : std::get<0>(rows.front());
}

void schedule_heads(WebhookId id, const std::vector<std::int64_t> &keys)
{
    pg::Batch rows;
    for (const std::int64_t key : keys)
        rows.add(id, key);
    schedule_keys(rows);
}

// Of the pending deliveries of a key, exactly one has a next_attempt_at: the oldest, its head. load_deliveries() finds
// keys by that column. A head without it would never be sent, and a second row with it would make the key due while its
// head still waits for a retry. A resend can add an older row and a skip can remove the head, so this sets the column
// of each head that lacks it, and clears that of every other row. Heads behind a mirror's truncation lack it too,
// and the next load clears it again if they still have to wait.
void schedule_resent(WebhookId id)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = CASE WHEN next_attempt_at IS NULL THEN queued_at END
         WHERE ctid = ANY (ARRAY(
               SELECT ctid FROM (SELECT ctid, next_attempt_at, id = min(id) OVER (PARTITION BY key_hash) AS is_head
                                   FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead) AS c
                WHERE is_head = (next_attempt_at IS NULL))))sql");
    update({id});
}

void make_deliveries_due(WebhookId id)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery SET next_attempt_at = now() WHERE webhook_id = $1 AND next_attempt_at > now();
        UPDATE outbox.webhook_state SET not_before = NULL WHERE webhook_id = $1)sql");
    update({id});
}

std::vector<std::string> skip_deliveries(Router &router, const Config &config, const std::string &event_id,
                                         const std::string &reason)
{
    std::vector<Death> deaths;
    std::vector<std::string> messages;
    for (const auto &[id] : pg::select<std::int64_t>(R"sql(
            SELECT id FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead AND $2::uuid IN (message_id, event_id))sql",
                                                     {config.id, event_id}))
        if (const auto delivery = read_delivery(router, config, id)) {
            pg::change("UPDATE outbox.webhook_delivery SET dead = true, next_attempt_at = NULL"
                       " WHERE webhook_id = $1 AND id = $2",
                       {config.id, id});
            deaths.push_back({config.id, id, relay::wall_now(), relay::in_utf8(reason), delivery->content, true});
            messages.push_back(delivery->content->message_id);
        }
    write_deaths(deaths);
    end_failure_without_cause(config.id);
    return messages;
}

std::pair<std::int64_t, std::vector<std::string>> drop_deliveries(WebhookId id, std::int64_t last_event)
{
    const auto rows = pg::select<std::int64_t, pg::Value>(
        "SELECT events, message_id FROM outbox.drop_deliveries($1, $2) LEFT JOIN unnest(pending) AS message_id ON true",
        {id, last_event});
    std::vector<std::string> messages;
    for (const auto &[events, message_id] : rows)
        if (message_id)
            messages.push_back(*message_id);
    end_failure_without_cause(id);
    return {std::get<0>(rows.at(0)), std::move(messages)};
}

std::vector<std::string> discard_job_deliveries(WebhookId id, std::int64_t job)
{
    std::vector<std::string> messages;
    for (auto &[message_id] : pg::select<std::string>("SELECT outbox.discard_job_deliveries($1, $2)", {id, job}))
        messages.push_back(std::move(message_id));
    end_failure_without_cause(id);
    return messages;
}

bool has_deliveries_of_tenants(WebhookId id)
{
    static pg::Query<> select(R"sql(
        SELECT FROM (SELECT * FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead
                     UNION ALL
                     SELECT * FROM outbox.webhook_delivery WHERE webhook_id = $1 AND dead) AS d
         WHERE coalesce(outbox.tenant_of_delivery(event_number, coalesce(event_id, message_id), coalesce(envelope, body)) <> '{}',
                        EXISTS (SELECT FROM outbox.rules WHERE jsonb_strip_nulls(rule) ?| '{workspace_id, project_id}'))
         LIMIT 1)sql");
    return !select({id}).empty();
}

// A body that was made for all tenants is not redacted, so that of a row which has moved is in doubt too. A pending
// delivery without a body is judged when it is loaded.
std::vector<std::string> remove_deliveries_of_others(WebhookId id)
{
    std::vector<std::string> messages;
    for (auto &[message_id] : pg::select<std::string>(R"sql(
            WITH judged AS MATERIALIZED (
                SELECT id, message_id, tenant @> jsonb_strip_nulls(jsonb_build_object('workspace_id', options ->> 'workspace_id',
                                                                                      'project_id', options ->> 'project_id')) AS is_own,
                       tenant ? 'moved' AS has_moved
                  FROM outbox.webhook_delivery JOIN outbox.webhook USING (webhook_id),
                       outbox.tenant_of_delivery(event_number, coalesce(event_id, message_id), coalesce(envelope, body)) AS tenant
                 WHERE webhook_id = $1 AND event_type <> $2 AND body IS NOT NULL),
            of_others AS (DELETE FROM outbox.webhook_delivery WHERE webhook_id = $1 AND id IN (SELECT id FROM judged WHERE NOT is_own)),
            in_doubt AS (
                UPDATE outbox.webhook_delivery
                   SET dead = true, skipped = true, died_at = now(), next_attempt_at = NULL,
                       last_error = 'it was queued before the webhook had a tenant, and may have the values of another one'
                 WHERE webhook_id = $1 AND id IN (SELECT id FROM judged WHERE is_own IS NULL OR is_own AND has_moved))
            SELECT message_id FROM judged WHERE is_own IS NOT TRUE OR has_moved)sql",
                                                      {id, ping_type}))
        messages.push_back(std::move(message_id));
    end_failure_without_cause(id);
    schedule_resent(id);
    return messages;
}

void retry_deliveries(WebhookId id)
{
    static pg::Query<> update(R"sql(
        UPDATE outbox.webhook_delivery AS d SET attempts = 0, next_attempt_at = CASE WHEN is_head THEN d.queued_at END
          FROM (SELECT ctid, attempts, next_attempt_at, id = min(id) OVER (PARTITION BY key_hash) AS is_head
                  FROM outbox.webhook_delivery WHERE webhook_id = $1 AND NOT dead) AS c
         WHERE d.ctid = c.ctid AND (c.attempts > 0 OR c.next_attempt_at > now() OR is_head = (c.next_attempt_at IS NULL)))sql");
    static pg::Query<> forget(R"sql(
        UPDATE outbox.webhook_delivery SET first_failed_at = NULL WHERE webhook_id = $1 AND NOT dead AND first_failed_at IS NOT NULL)sql");
    update({id});
    forget({id});
}

} // namespace outbox::webhook
