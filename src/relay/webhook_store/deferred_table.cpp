#include "relay/webhook_store/deferred_table.hpp"

#include "pg/typed_query.hpp"
#include "relay/webhook_store/event_reader.hpp"

namespace outbox::webhook {

namespace {

// Starts behind the event `after` if the first page has it. The pages also have the IDs of deliveries in the queue,
// which are passed over.
std::vector<Delivery> read_list(const Endpoint &endpoint, std::int64_t next_page, std::int64_t after, int room)
{
    static pg::Query<std::int64_t, WallTime, std::string> select(R"sql(
        SELECT page, queued_at, array_to_string(ids[coalesce(array_position(ids, $3), 0) + 1:], ' ') FROM outbox.webhook_deferred
         WHERE webhook_id = $1 AND page >= $2 ORDER BY page LIMIT 1)sql");
    const WebhookId id = endpoint.config.id;
    std::vector<Delivery> events;
    while (std::ssize(events) < room) {
        const auto rows = select({id, next_page, std::exchange(after, 0)});
        if (rows.empty())
            break;
        const auto &[page, queued_at, ids] = rows.front();
        std::unordered_set<std::int64_t> queued;
        for (const Delivery &each : endpoint.queue)
            if (each.page == page)
                queued.insert(each.event);
        char *end = nullptr;
        for (const char *next = ids.c_str(); *next != '\0' && std::ssize(events) < room; next = end)
            if (const std::int64_t event = std::strtoll(next, &end, 10); !queued.contains(event))
                events.push_back({.webhook = id, .event = event, .page = page, .queued_at = queued_at});
        next_page = page + 1;
    }
    return events;
}

// Stops at the reader's limit, or at an event that holds the endpoint. Ends those that cannot be sent.
std::vector<Delivery> remake_listed(Router &router, const Endpoint &endpoint, const std::vector<Delivery> &listed,
                                    WallTime now)
{
    EventReader reader(listed);
    std::vector<Delivery> deliveries;
    for (const Delivery &each : listed) {
        if (!reader.may_read(each.event))
            break;
        const log::EventView *event = reader.read(each.event);
        if (event != nullptr && router.scheduler().hold_for(each.webhook, *event, now))
            break;
        if (auto delivery = event != nullptr ? router.make_deferred(endpoint.config, *event) : std::nullopt) {
            delivery->page = each.page;
            delivery->queued_at = each.queued_at;
            deliveries.push_back(std::move(*delivery));
        } else {
            router.scheduler().forget(each, event == nullptr, now);
        }
    }
    return deliveries;
}

} // namespace

void write_deferred(const Changes &changes)
{
    static pg::Query<> erase(R"sql(
        DELETE FROM outbox.webhook_deferred WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM outbox.webhook_deferred WHERE webhook_id = c.webhook AND page = c.page AND cardinality(ids) <= c.events)
              FROM unnest($1, $2, $3) AS c (webhook, page, events))))sql");
    static pg::Query<> shorten(R"sql(
        UPDATE outbox.webhook_deferred AS d
           SET (ids, lowest_id) = (SELECT array_agg(id), min(id) FROM unnest(d.ids) AS id WHERE id <> ALL (c.ids))
          FROM (SELECT webhook, page, ids::bigint[] FROM unnest($1, $2, $3) AS c (webhook, page, ids) OFFSET 0) AS c,
               LATERAL (SELECT ctid FROM outbox.webhook_deferred WHERE webhook_id = c.webhook AND page = c.page LIMIT 1) AS found
         WHERE d.ctid = found.ctid)sql");
    static pg::Query<> append(R"sql(
        INSERT INTO outbox.webhook_deferred AS d (webhook_id, page, lowest_id, highest_id, ids)
        SELECT webhook, page, lowest_id, highest_id, ids::bigint[] FROM unnest($1, $2, $3, $4, $5) AS c (webhook, page, lowest_id, highest_id, ids)
            ON CONFLICT (webhook_id, page) DO UPDATE
           SET ids = d.ids || excluded.ids, lowest_id = least(d.lowest_id, excluded.lowest_id),
               highest_id = greatest(d.highest_id, excluded.highest_id))sql");
    static pg::Query<> record("SELECT outbox.record_undelivered($1, 'dropped', $2)");
    pg::Batch rows;
    for (const auto &[place, ids] : changes.removed)
        rows.add(place.first, place.second, std::ssize(ids));
    rows.run(erase);
    for (const auto &[place, ids] : changes.removed)
        if (ids.size() < Scheduler::ids_per_page)
            rows.add(place.first, place.second, pg::array_text(ids));
    rows.run(shorten);
    for (const auto &[place, ids] : changes.appended)
        rows.add(place.first, place.second, std::ranges::min(ids), std::ranges::max(ids), pg::array_text(ids));
    rows.run(append);
    for (const auto &[webhook, ids] : changes.lost)
        record({webhook, ids});
}

bool load_deferred(Router &router, const Endpoint &endpoint, int room, WallTime now)
{
    const std::vector<Delivery> listed = read_list(endpoint, endpoint.read_page, 0, room);
    for (Delivery &delivery : remake_listed(router, endpoint, listed, now))
        router.scheduler().add(std::move(delivery), now);
    return !listed.empty();
}

void scan_deferred(Router &router, const Endpoint &endpoint, int room, WallTime now)
{
    const Scan &scan = endpoint.scan.value();
    const std::vector<Delivery> listed = read_list(endpoint, std::max(scan.page, endpoint.read_page), scan.event, room);
    std::vector<Delivery> events = remake_listed(router, endpoint, listed, now);
    const bool is_end = std::ssize(listed) < room && events.size() == listed.size();
    router.scheduler().scanned(endpoint.config.id, std::move(events), is_end, now);
}

bool is_in_list(WebhookId id, std::int64_t event)
{
    static pg::Query<> select(R"sql(
        SELECT FROM outbox.webhook_deferred WHERE webhook_id = $1 AND $2 BETWEEN lowest_id AND highest_id AND $2 = ANY (ids) LIMIT 1)sql");
    return !select({id, event}).empty();
}

std::int64_t unused_page(WebhookId id)
{
    static pg::Query<std::int64_t> select(
        "SELECT coalesce(max(page), 0) + 1 FROM outbox.webhook_deferred WHERE webhook_id = $1");
    return std::get<0>(select({id}).front());
}

} // namespace outbox::webhook
