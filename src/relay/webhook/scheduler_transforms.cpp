// How the scheduler offers queued envelopes to their transforms, and puts the results in their place.
#include "relay/webhook/retry_policy.hpp"
#include "relay/webhook/scheduler.hpp"
#include "relay/webhook/signature.hpp"

namespace outbox::webhook {

namespace {

constexpr std::chrono::milliseconds slow_run{50}; // well above the time after which a run starts no further call
constexpr std::chrono::minutes suspect_for{2};    // after a timeout; longer than the endpoint's longest backoff

// A result that is made again is replaced only by the new one in its place, because the others have their own
// deliveries. The last result also takes those that the transform has not made before.
void keep_own_part(const Delivery &delivery, std::vector<std::string> &bodies)
{
    bodies.erase(bodies.begin(), bodies.begin() + std::min<std::ptrdiff_t>(delivery.part, std::ssize(bodies)));
    if (delivery.has_next_part && bodies.size() > 1)
        bodies.resize(1);
}

// The lines of an event may depend on each other, as an action and its document do, so no batch may separate them.
void join_lines(std::vector<std::string> &bodies)
{
    std::string lines;
    for (const std::string &body : bodies)
        lines.append(body).append(body.empty() || body.ends_with('\n') ? "" : "\n");
    bodies.clear();
    if (!lines.empty())
        bodies.push_back(std::move(lines));
}

// The first result keeps the ID of the event.
std::shared_ptr<const Content> content_of_part(const Content &event, std::size_t part, std::string body)
{
    return std::make_shared<Content>(
        Content{part == 0 ? event.message_id : derived_message_id(event.message_id, part), event.event_type,
                event.content_type, std::move(body), event.job,
                part == 0 ? event.event_id : std::optional(event.event_id.value_or(event.message_id))});
}

} // namespace

void Scheduler::await_transform(const Endpoint &endpoint, const Delivery &next, WallTime now)
{
    transform_turns_.add(endpoint.config.id, next.attempts > 0 || endpoint.transform_was_slow ||
                                                 now - endpoint.transform_hung_at < suspect_for);
}

std::vector<relay::TransformCall> Scheduler::begin_transforms(WallTime now)
{
    transforming_.clear();
    for (const WebhookId id : transform_turns_.begin_run(relay::transform_batch, now)) {
        const std::size_t before = transforming_.size();
        if (before >= relay::transform_batch)
            break;
        select_for_transform(endpoints_.at(id), now);
        if (transforming_.size() == before) { // it has changed since it was listed
            transform_turns_.remove(id);
            list(endpoints_.at(id));
        }
    }
    std::vector<relay::TransformCall> calls;
    calls.reserve(transforming_.size());
    for (const auto &[endpoint, position] : transforming_)
        calls.push_back({&endpoint->config.options.transform, position->content->body, endpoint->config.name});
    return calls;
}

void Scheduler::note_transform_versions(const std::function<std::int64_t(const Options &)> &version_of)
{
    const Endpoint *previous = nullptr;
    for (const auto &[endpoint, position] : transforming_)
        if (std::exchange(previous, endpoint) != endpoint)
            endpoint->transform_version = version_of(endpoint->config.options) | 1; // 0 if it was missing just now
}

// Works ahead of the requests, so that one commit serves many. An event that has failed before waits until it is the
// first of its key, or it would use up its retries early.
void Scheduler::select_for_transform(Endpoint &endpoint, WallTime now)
{
    if (!endpoint.is_sending(now))
        return;
    std::set<std::int64_t> seen_keys;
    std::set<std::int64_t> blocked_keys;
    for (auto next = endpoint.queue.begin();
         next != endpoint.queue.end() && transforming_.size() < relay::transform_batch; ++next) {
        const bool is_first = seen_keys.insert(next->key).second;
        if (!endpoint.must_transform(*next))
            continue;
        if (next->in_flight || (!is_first && next->attempts > 0))
            blocked_keys.insert(next->key);
        if (!blocked_keys.contains(next->key))
            transforming_.emplace_back(&endpoint, next);
    }
}

bool Scheduler::end_transforms(relay::TransformResults results, WallTime began, WallTime now)
{
    const bool timed_out = results.failure && results.failure->kind == relay::TransformFailure::Kind::timeout;
    transform_turns_.end_run(began, now, timed_out);
    bool has_new_bodies = false;
    std::vector<Endpoint *> served;
    const auto note_served = [&](Endpoint *endpoint) {
        if (served.empty() || served.back() != endpoint)
            served.push_back(endpoint);
    };
    auto next = transforming_.begin();
    for (std::vector<std::string> &bodies : results.bodies) {
        const auto [endpoint, position] = *next++;
        note_served(endpoint);
        keep_own_part(*position, bodies);
        if (endpoint->config.options.sends_lines)
            join_lines(bodies);
        has_new_bodies |= !bodies.empty();
        apply_transform_success(*endpoint, now);
        if (bodies.empty())
            skip(*endpoint, position, now);
        else
            replace(*endpoint, position, std::move(bodies));
    }
    if (results.failure) {
        const auto [endpoint, position] = *next;
        note_served(endpoint);
        endpoint->search.time_lost += now - began;
        const relay::TransformFailure &failure = *results.failure;
        fail(*endpoint, position,
             {.at = now,
              .response = {.error = failure.error,
                           .excerpt = failure.error + (failure.hint.empty() ? "" : "\n") + failure.hint},
              .transform_failure = failure.kind});
    }
    for (Endpoint *endpoint : served) {
        endpoint->transform_was_slow = endpoint == served.back() && now - began > slow_run;
        transform_turns_.remove(endpoint->config.id);
        changes_.touched.insert(endpoint->config.id);
        if (std::ssize(endpoint->queue) / 2 > endpoint->config.options.max_queue() || bytes_ >= hard_memory_limit)
            evict(*endpoint, std::nullopt);
        list(*endpoint);
    }
    transforming_.clear();
    return has_new_bodies;
}

void Scheduler::skip(Endpoint &endpoint, Position position, WallTime now)
{
    Delivery delivery = take(endpoint, position);
    --endpoint.state.backlog;
    ++endpoint.state.filtered;
    ++counts_.filtered;
    if (delivery.content->event_type == ping_type)
        log_attempt(endpoint, {.message_id = delivery.content->message_id,
                               .event_type = ping_type,
                               .at = now,
                               .response = {.error = "the ping was not sent: the transform returned nothing for it"}});
    if (apply_skip(endpoint) && std::exchange(endpoint.has_failure_notice, false))
        notify({Notice::Kind::recovered, delivery.webhook}, now);
    write_behind(std::move(delivery), false);
    endpoint.note_table_change();
}

void Scheduler::replace(Endpoint &endpoint, Position position, std::vector<std::string> bodies)
{
    const auto following = std::next(position);
    const Delivery event = take(endpoint, position);
    for (std::size_t part = 0; part < bodies.size(); ++part) {
        const Delivery &delivery = put(endpoint, following,
                                       {.webhook = event.webhook,
                                        .id = event.id + static_cast<std::int64_t>(part),
                                        .key = event.key,
                                        .content = content_of_part(*event.content, part, std::move(bodies[part])),
                                        .event = event.event,
                                        .context = event.context,
                                        .change = event.change,
                                        .next_attempt = event.next_attempt,
                                        .queued_at = event.queued_at,
                                        .made_by = endpoint.transform_version,
                                        .part = event.part + static_cast<int>(part),
                                        .has_next_part = event.has_next_part || part + 1 < bodies.size(),
                                        .late = event.late,
                                        .stored = event.stored && part == 0});
        if (delivery.stored)
            changes_.transformed.push_back(delivery);
    }
    endpoint.state.backlog += std::ssize(bodies) - 1;
    if (event.only_to_transform)
        evict(endpoint, event.key);
}

} // namespace outbox::webhook
