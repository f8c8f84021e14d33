#include "relay/webhook/scheduler.hpp"

#include "relay/store/inheritance.hpp"
#include "relay/webhook/event_context.hpp"
#include "relay/webhook/retry_policy.hpp"

namespace outbox::webhook {

namespace {

// An endpoint's log has two rings, so that successes do not push out failures. The view outbox.webhooks expects
// at most 100 slots.
constexpr int logged_successes = 10;
constexpr int logged_failures = 20;

// A turn of the untried keys empties the queue, so quick failures must add up to this first.
constexpr std::chrono::milliseconds shortest_turn{500};
// Each new event may be an untried key, and a busy endpoint must not cause a query for each.
constexpr std::chrono::milliseconds rest_after_search{250};
// The search keeps up with events that fail as they arrive, because good ones may lie among them.
constexpr std::chrono::seconds age_of_new_event{10};
// A shorter one is probably a few bad events in a row, which keep their schedule.
constexpr std::chrono::seconds shortest_real_outage{1};

WebhookId pop(std::deque<WebhookId> &ids)
{
    const WebhookId id = ids.front();
    ids.pop_front();
    return id;
}

// It also reserves the IDs of a transform's further results, so that they stay in its place in the order. The webhook
// may get its transform while the delivery waits.
void assign_id(State &state, Delivery &delivery)
{
    delivery.id = std::max(state.last_id + 1, delivery.id);
    state.last_id = delivery.id + std::int64_t{relay::max_transform_results} - 1;
}

// When the endpoint's backoff, its max_rate and its overload all allow the next request.
WallTime earliest_request(const Endpoint &endpoint, const Now &now)
{
    const auto next = std::max(endpoint.rate.next(), endpoint.sent_at + endpoint.overload.gap);
    const auto rate_delay = std::chrono::ceil<WallTime::duration>(next - now.steady);
    return std::max(endpoint.state.not_before, now.wall + rate_delay);
}

bool may_use_reserved_request(const Endpoint &endpoint)
{
    return endpoint.requests == 0 && endpoint.failures == 0 && endpoint.state.failing_since == WallTime{};
}

// Called after a failure. Untried keys get as much time as failures have taken, or until one of them fails too.
bool changes_turn(Endpoint &endpoint, WallTime now)
{
    Search &search = endpoint.search;
    if (endpoint.policy.turn() != Try::first)
        search.turn_until = {};
    if (search.time_lost < shortest_turn)
        return false;
    const auto length =
        std::min<WallTime::duration>(std::exchange(search.time_lost, {}), FailurePolicy::longest_probe_wait);
    if (endpoint.policy.turn() == Try::first)
        search.turn_until = std::max(now, endpoint.state.not_before) + length;
    return true;
}

// Older untried keys may belong to the run of bad events. Each key keeps its order.
void put_newest_keys_first(std::vector<Delivery> &deliveries, const std::vector<std::int64_t> &preferred)
{
    std::unordered_map<std::int64_t, std::pair<bool, std::int64_t>> ranks;
    for (const Delivery &each : deliveries)
        ranks.try_emplace(each.key, std::ranges::find(preferred, each.key) == preferred.end(), -each.id);
    std::ranges::sort(deliveries, {}, [&](const Delivery &each) { return std::pair(ranks.at(each.key), each.id); });
}

// Of the kind of load that has filled the queue.
auto &pace_of(auto &endpoint)
{
    return endpoint.search.load == Try::first ? endpoint.search_pace : endpoint.due_pace;
}

WallTime next_load(const Endpoint &endpoint, Try kind, WallTime now)
{
    if (endpoint.policy.is_backing_off())
        return next_try(endpoint, kind, now);
    return (kind == Try::first ? endpoint.search_pace : endpoint.due_pace).next_load(now);
}

// The search has ended a backoff, and goes on. Otherwise the failing keys would begin the next backoff, and only one
// good event would pass each time.
bool has_found_probe(const Endpoint &endpoint)
{
    return endpoint.search.load == Try::first && endpoint.search.is_owed_load && !endpoint.policy.is_backing_off();
}

WallTime next_search(const Endpoint &endpoint, WallTime now)
{
    const Search &search = endpoint.search;
    const bool probes = endpoint.policy.is_backing_off();
    if (!probes && now < search.turn_until)
        return now;
    const bool is_wanted = probes || has_found_probe(endpoint) || endpoint.due_pace.next_load(now) > now;
    return is_wanted && search.may_find ? std::max(search.rests_until, next_load(endpoint, Try::first, now))
                                        : WallTime::max();
}

bool slows_loads(const Endpoint &endpoint, const Delivery &failed, WallTime now)
{
    return failed.stored && !failed.dead &&
           (endpoint.search.load == Try::retry || now - failed.queued_at > age_of_new_event);
}

void count_arrears(Endpoint &endpoint, std::int64_t delivered, WallTime now)
{
    endpoint.policy.count(endpoint.state.backlog + endpoint.state.deferred, delivered, now);
}

void note_if_promising(Endpoint &endpoint, const Delivery &delivery)
{
    if (endpoint.policy.is_backing_off() &&
        endpoint.hints.is_promising(static_cast<std::uint64_t>(delivery.key), delivery.origin, endpoint.policy))
        ProbeHints::add_waiting(endpoint.search.promising, delivery.key);
}

bool have_same_credentials(const Config &one, const Config &other)
{
    return one.credentials && other.credentials && one.credentials->identity.pool == other.credentials->identity.pool;
}

} // namespace

std::size_t Scheduler::size_of(const Delivery &delivery)
{
    return sizeof(Delivery) + sizeof(Content) + delivery.content->body.capacity() + delivery.context.size();
}

void Scheduler::configure(Config config, const State &state, WallTime now)
{
    const auto [place, is_new] = endpoints_.try_emplace(config.id);
    Endpoint &endpoint = place->second;
    if (is_new)
        restore_policy(endpoint, state, now);
    const double old_rate = endpoint.config.options.max_rate;
    const bool has_new_rate = config.options.max_rate != old_rate;
    if (has_new_rate)
        endpoint.rate = relay::RateLimit(config.options.max_rate);
    if (have_same_credentials(config, endpoint.config))
        config.credentials = endpoint.config.credentials;
    else
        endpoint.tokens = {};
    if (endpoint.tokens.current) // the operator may have granted the client a right
        endpoint.tokens.set_aside = std::exchange(endpoint.tokens.current, nullptr);
    endpoint.config = std::move(config);
    apply_state(endpoint, state, now);
    count_arrears(endpoint, 0, now);
    if (has_new_rate && old_rate > 0 && state.failing_since == WallTime{})
        endpoint.state.not_before = {}; // it was a wait for the old rate
    endpoint.logged_successes = std::max(endpoint.logged_successes, state.delivered);
    endpoint.read_page = endpoint.ids_in_page = 0;
    endpoint.scan.reset();
    endpoint.due_pace = endpoint.search_pace = {};
    // A request that hangs must not delay the first one after a repair.
    endpoint.window = std::min(endpoint.requests + 1, endpoint.config.options.max_in_flight);
    evict(endpoint, std::nullopt);
    list(endpoint);
}

void Scheduler::remove(WebhookId id)
{
    auto node = endpoints_.extract(id);
    if (!node)
        return;
    for (const Delivery &delivery : node.mapped().queue)
        bytes_ -= size_of(delivery);
    for (auto &[token, request] : requests_)
        if (request.webhook == id)
            request = {};
    set_timer(node.mapped(), {});
    transform_turns_.remove(id);
    for (auto *ids : {&ready_, &at_request_limit_, &needs_refill_, &needs_deferred_})
        std::erase(*ids, id);
}

void Scheduler::loaded(WebhookId id, std::vector<Delivery> deliveries, WallTime next)
{
    Endpoint &endpoint = endpoints_.at(id);
    if (endpoint.search.load == Try::first)
        put_newest_keys_first(deliveries, endpoint.preferred_keys());
    for (Delivery &delivery : deliveries)
        put(endpoint, endpoint.queue.end(), std::move(delivery));
    if (Search &search = endpoint.search; search.load == Try::retry) {
        endpoint.load_at = next;
    } else if (deliveries.empty()) {
        search = {.may_find = false, .rests_until = search.began_at + rest_after_search};
        look_further(endpoint);
    }
    list(endpoint);
}

void Scheduler::load_again(WebhookId id)
{
    Endpoint &endpoint = endpoints_.at(id);
    endpoint.note_table_change();
    list(endpoint);
}

void Scheduler::note_replaced(WebhookId id, std::int64_t pending, std::int64_t dead)
{
    State &state = endpoints_.at(id).state;
    state.backlog -= pending;
    state.dead -= dead;
}

// A delivery that cannot be sent soon would only take memory. And one must not overtake those that are in the table.
// Only a load applies the rules of a mirror (webhook_store/mirror_table.hpp).
bool Scheduler::may_keep_in_memory(const Endpoint &endpoint, const Delivery &delivery, WallTime now) const
{
    if (delivery.change &&
        (endpoint.state.dead > 0 || endpoint.truncations > 0 || delivery.has_effect(Effect::truncate)))
        return false;
    const std::size_t memory_limit = endpoint.queue.empty() ? hard_memory_limit : soft_memory_limit;
    const bool has_room = std::ssize(endpoint.queue) < endpoint.config.options.max_queue() && bytes_ < memory_limit;
    return has_room && endpoint.is_sending(now) && endpoint.all_in_memory();
}

void Scheduler::add(Delivery delivery, WallTime now)
{
    Endpoint &endpoint = endpoints_.at(delivery.webhook);
    State &state = endpoint.state;
    changes_.touched.insert(delivery.webhook);
    assign_id(state, delivery);
    delivery.next_attempt = now;
    if (delivery.queued_at == WallTime{})
        delivery.queued_at = now; // the results of a transform inherit it
    note_if_promising(endpoint, delivery);
    endpoint.wanted_events = std::max(endpoint.wanted_events - 1, 0);
    if (delivery.page) {
        --state.deferred;
        delivery.listed = true;
        endpoint.read_page = *delivery.page;
    } else if (delivery.event != 0) {
        delivery.page = append_to_list(endpoint, delivery.event);
    }
    const bool is_dead = delivery.dead;
    if (is_dead)
        changes_.deaths.push_back(
            {delivery.webhook, delivery.id, now, relay::inherited_error, delivery.content, delivery.skipped});
    if (!is_dead && may_keep_in_memory(endpoint, delivery, now)) {
        put(endpoint, endpoint.queue.end(), std::move(delivery));
    } else {
        remove_from_list(delivery);
        spill(std::move(delivery));
        endpoint.note_table_change();
    }
    ++(is_dead ? state.dead : state.backlog);
    count_arrears(endpoint, 0, now);
    list(endpoint);
}

void Scheduler::list(Endpoint &endpoint)
{
    if (!std::exchange(endpoint.ready, true))
        ready_.push_back(endpoint.config.id);
    await_deferred(endpoint);
}

void Scheduler::set_timer(Endpoint &endpoint, WallTime at)
{
    timers_.erase({std::exchange(endpoint.wake_at, at), endpoint.config.id});
    if (at != WallTime{} && at != WallTime::max())
        timers_.emplace(at, endpoint.config.id);
}

// Endpoints that have waited for a shared request go first, or the ready ones would always take it.
void Scheduler::dispatch(const Now &now)
{
    while (next_timer() <= now.wall)
        list(endpoints_.at(timers_.extract(timers_.begin()).value().second));
    while (!at_request_limit_.empty() && !shared_requests_are_taken()) {
        Endpoint &endpoint = endpoints_.at(pop(at_request_limit_));
        endpoint.at_request_limit = false;
        serve(endpoint, now);
    }
    while (!ready_.empty() && in_flight() < max_requests_) {
        Endpoint &endpoint = endpoints_.at(pop(ready_));
        endpoint.ready = false;
        serve(endpoint, now);
    }
}

// Sends one request, or arranges for the endpoint to be served again. After a request, it goes to the end of the ready
// list, so a busy endpoint cannot delay the others. One that is inactive, empty or waits for a response needs no
// arrangement, because whatever changes that also lists it.
void Scheduler::serve(Endpoint &endpoint, const Now &now)
{
    if (!endpoint.active() || endpoint.state.backlog == 0 || endpoint.requests >= endpoint.window ||
        endpoint.is_fetching_token)
        return;
    if (const WallTime earliest = earliest_request(endpoint, now); earliest > now.wall)
        return set_timer(endpoint, earliest);
    const auto next =
        std::ranges::find_if(endpoint.queue, [&](const Delivery &each) { return !endpoint.is_busy(each); });
    if (next == endpoint.queue.end())
        return await_table(endpoint, now.wall);
    if (endpoint.must_transform(*next))
        return await_transform(endpoint, *next, now.wall);
    if (const Route &route = route_of(endpoint.config.options, *next); !route.problem.empty())
        return fail(endpoint, next, {.at = now.wall, .response = {.error = route.problem}});
    if (shared_requests_are_taken() && !may_use_reserved_request(endpoint))
        return await_shared_request(endpoint);
    endpoint.wanted_events = 0;
    send(endpoint, next, now);
}

// Every key in memory has a request in flight, but the table or the list may have other keys.
//
// Keys are normally loaded in the order in which they became due. If too many of them fail, those loads rest, and the
// search for the newest untried keys has the time. It has a pace of its own, for when it reaches old events that fail.
// During a backoff the queue is empty, and each load is one probe. The two kinds then take turns, as they do after slow
// failures.
void Scheduler::await_table(Endpoint &endpoint, WallTime now)
{
    if (endpoint.all_in_memory() || endpoint.load_at > now)
        look_further(endpoint);
    if (endpoint.all_in_memory())
        return;
    Search &search = endpoint.search;
    const WallTime retry_at = std::max(endpoint.load_at, next_load(endpoint, Try::retry, now));
    const WallTime search_at = next_search(endpoint, now);
    const WallTime scan_at = await_scan(endpoint, now);
    if (std::min(search_at, retry_at) > now)
        return set_timer(endpoint, std::min({search_at, retry_at, scan_at}));
    const Try turn = has_found_probe(endpoint) ? Try::first : endpoint.policy.turn();
    search.load = search_at > now ? Try::retry : retry_at > now ? Try::first : turn;
    search.is_owed_load = search.load == Try::retry || (search.is_owed_load && endpoint.policy.is_backing_off());
    search.began_at = now;
    if (!std::exchange(endpoint.needs_refill, true))
        needs_refill_.push_back(endpoint.config.id);
}

void Scheduler::await_shared_request(Endpoint &endpoint)
{
    if (!std::exchange(endpoint.at_request_limit, true))
        at_request_limit_.push_back(endpoint.config.id);
}

// The end of an outage makes its deliveries due together, so that they form whole batches. That includes those which
// moved down their schedule before it was recognized: a long one often begins with some requests still succeeding.
void Scheduler::note_success(Endpoint &endpoint, WallTime now)
{
    WallTime since = endpoint.state.failing_since;
    if (now - since >= FailurePolicy::search_time)
        since -= FailurePolicy::search_time;
    if (endpoint.policy.is_outage() && now - since >= shortest_real_outage)
        changes_.recovered.emplace_back(endpoint.config.id, since);
    if (!endpoint.policy.mostly_fails() && std::exchange(endpoint.has_failure_notice, false))
        notify({Notice::Kind::recovered, endpoint.config.id}, now);
    apply_success(endpoint, now);
}

void Scheduler::succeed(Endpoint &endpoint, std::span<const Position> deliveries, WallTime now)
{
    raise_max_rows(endpoint);
    for (const Position &position : deliveries) {
        endpoint.hints.delivered(static_cast<std::uint64_t>(position->key));
        endpoint.bystanders.succeeded(*position);
        if (position->stored)
            pace_of(endpoint).succeeded();
        if (const auto since =
                position->first_failed_at == WallTime{} ? std::nullopt : apply_retry_success(endpoint, now))
            changes_.recovered.emplace_back(endpoint.config.id, *since);
        write_behind(take(endpoint, position), false);
    }
    counts_.confirmed += std::ssize(deliveries);
    endpoint.state.delivered += std::ssize(deliveries);
    endpoint.state.backlog -= std::ssize(deliveries);
    count_arrears(endpoint, std::ssize(deliveries), now);
    endpoint.note_table_change();
}

// The delivery leaves memory. Unless it is dead, it comes back from the table when it is due.
void Scheduler::fail(Endpoint &endpoint, Position position, Attempt attempt)
{
    Delivery delivery = take(endpoint, position);
    const WallTime now = attempt.at;
    note_failure(endpoint, attempt, [&] {
        if (const auto kind = attempt.transform_failure)
            return apply_transform_failure(endpoint, delivery, *kind, now);
        return apply_failure(endpoint, delivery, attempt.response, now);
    });
    if (!endpoint.policy.is_backing_off()) // an outage says nothing about a tenant
        endpoint.bystanders.failed(delivery);
    if (slows_loads(endpoint, delivery, now))
        pace_of(endpoint).failed(now);
    attempt.message_id = delivery.content->message_id;
    attempt.event_type = delivery.content->event_type;
    if (delivery.dead) {
        notify(
            {Notice::Kind::dead, delivery.webhook, "event " + attempt.message_id + ": " + attempt.response.problem()},
            now);
        --endpoint.state.backlog;
        ++endpoint.state.dead;
        changes_.deaths.push_back({delivery.webhook, delivery.id, now, attempt.response.problem(), delivery.content});
    }
    count_arrears(endpoint, delivery.dead ? -1 : 0, now);
    // The later deliveries of its key must not overtake it. If the whole endpoint waits, the others free their memory
    // too. At the end of a turn, they make way.
    const bool keeps_others = !changes_turn(endpoint, now) && endpoint.is_sending(now);
    evict(endpoint, keeps_others ? std::optional(delivery.key) : std::nullopt);
    log_attempt(endpoint, std::move(attempt));
    write_behind(std::move(delivery), true);
    list(endpoint);
}

void Scheduler::note_failure(Endpoint &endpoint, const Attempt &attempt, const std::function<bool()> &apply)
{
    ++counts_.refused;
    endpoint.search.time_lost += attempt.response.duration;
    const bool was_failing = endpoint.state.failing_since != WallTime{};
    if (attempt.predates_repair) // it still counts, or frequent retries could hide a receiver that hangs
        mark_failing(endpoint, attempt.at);
    if (!attempt.predates_repair && apply())
        changes_.disabled.push_back(endpoint.config.id);
    else if (!was_failing && endpoint.state.failing_since != WallTime{})
        notify({Notice::Kind::failing, endpoint.config.id, attempt.response.problem()}, attempt.at);
    endpoint.has_failure_notice |= endpoint.state.failing_since != WallTime{};
}

// Notes what the next checkpoint has to do with the delivery's row. An existing row already has the content.
void Scheduler::write_behind(Delivery delivery, bool keep)
{
    if (delivery.stored)
        (keep ? changes_.updated : changes_.deleted).emplace_back(std::move(delivery)).content.reset();
    else if (keep)
        spill(std::move(delivery));
}

void Scheduler::log_attempt(Endpoint &endpoint, Attempt attempt)
{
    if (!endpoint.config.options.log_requests)
        attempt.request.reset(); // it was turned off during the request
    const std::int64_t slot = attempt.succeeded ? endpoint.logged_successes++ % logged_successes
                                                : logged_successes + endpoint.state.failed++ % logged_failures;
    const std::size_t bytes = attempt.request ? attempt.request->headers.size() + attempt.request->body.size() : 0;
    changes_.touched.insert(endpoint.config.id);
    if (changes_.attempts.insert_or_assign({endpoint.config.id, slot}, std::move(attempt)).second)
        spilled_bytes_ += bytes;
}

void Scheduler::notify(Notice notice, WallTime now)
{
    if (notice_limit_.admits(notice, now))
        changes_.notices.push_back(std::move(notice));
}

Delivery &Scheduler::put(Endpoint &endpoint, Position before, Delivery delivery)
{
    bytes_ += size_of(delivery);
    unrecorded_ += delivery.is_unrecorded() ? 1 : 0;
    endpoint.in_pages += delivery.page ? 1 : 0;
    endpoint.truncations += delivery.has_effect(Effect::truncate) ? 1 : 0;
    return *endpoint.queue.insert(before, std::move(delivery));
}

Delivery Scheduler::take(Endpoint &endpoint, Position position)
{
    Delivery delivery = std::move(*position);
    endpoint.queue.erase(position);
    bytes_ -= size_of(delivery);
    unrecorded_ -= delivery.is_unrecorded() ? 1 : 0;
    endpoint.in_pages -= delivery.page ? 1 : 0;
    remove_from_list(delivery);
    endpoint.truncations -= delivery.has_effect(Effect::truncate) ? 1 : 0;
    return delivery;
}

void Scheduler::spill(Delivery delivery)
{
    if (!delivery.stored)
        spilled_bytes_ += size_of(changes_.inserted.emplace_back(std::move(delivery)));
}

// Moves the waiting deliveries of a key, or of all keys, to the table.
void Scheduler::evict(Endpoint &endpoint, std::optional<std::int64_t> key)
{
    for (auto next = endpoint.queue.begin(); next != endpoint.queue.end();)
        if (const auto position = next++; !position->in_flight && position->key == key.value_or(position->key))
            spill(take(endpoint, position));
    endpoint.note_table_change();
}

// Gives a row to each delivery in the queue up to this ID. They stay in the queue.
void Scheduler::store_up_to(Endpoint &endpoint, std::int64_t id)
{
    for (Delivery &delivery : endpoint.queue) {
        if (delivery.stored || delivery.id > id)
            continue;
        endpoint.in_pages -= delivery.page ? 1 : 0;
        remove_from_list(delivery);
        delivery.stored = true;
        changes_.inserted.push_back(delivery);
    }
}

void Scheduler::store_queue(WebhookId id)
{
    if (const auto found = endpoints_.find(id); found != endpoints_.end())
        store_up_to(found->second, INT64_MAX);
}

Changes Scheduler::take_changes()
{
    std::unordered_map<WebhookId, std::int64_t> newest_rows;
    const auto note_row = [&](const Delivery &row) {
        std::int64_t &newest = newest_rows[row.webhook];
        newest = std::max(newest, row.id);
    };
    std::ranges::for_each(changes_.inserted, note_row);
    for (const WebhookId id : changes_.touched)
        for (Delivery &delivery : endpoints_.at(id).queue) {
            delivery.listed = delivery.page.has_value();
            if (delivery.is_unrecorded())
                note_row(delivery);
        }
    for (const auto &[id, newest] : newest_rows)
        store_up_to(endpoints_.at(id), newest);
    for (const Delivery &row : changes_.inserted)
        endpoints_.at(row.webhook).bystanders.got_row(row);
    balance_pages();
    unrecorded_ = spilled_bytes_ = 0;
    return std::exchange(changes_, {});
}

const Endpoint &Scheduler::next_to_refill()
{
    Endpoint &endpoint = endpoints_.at(pop(needs_refill_));
    endpoint.needs_refill = false;
    return endpoint;
}

int Scheduler::load_size(const Endpoint &endpoint) const
{
    const Options &options = endpoint.config.options;
    if (bytes_ >= soft_memory_limit)
        return std::min(endpoint.window, options.max_queue());
    // A pause empties the queue, so in a larger load the oldest event would be the only one that is ever tried.
    const bool pauses = endpoint.policy.is_backing_off() || endpoint.state.not_before > endpoint.policy.succeeded_at();
    if (endpoint.failures > 0 && (options.sends_batches() || pauses))
        return std::min(endpoint.window * endpoint.probe_size, options.max_queue());
    const int rows_per_request = std::max(32, options.sends_batches() ? options.batch_events : 0);
    const int rows = std::min(endpoint.window * rows_per_request, options.max_queue());
    return options.sends_batches() ? rows : static_cast<int>(pace_of(endpoint).load_size(rows));
}

} // namespace outbox::webhook
