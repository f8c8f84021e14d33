#include "relay/flow/circuits.hpp"

#include "base/fnv1a.hpp"

namespace outbox::relay {

using log::EventId;
using Try = FailurePolicy::Try;

namespace {

constexpr std::chrono::seconds probe_spacing{1};
constexpr int most_passed_newest = 1000; // then the oldest events have their turn again

} // namespace

void Circuits::Queue::add(const Head &head)
{
    heads_.emplace(head.id, head);
    by_tenant_.emplace(head.origin.tenant, head.id);
}

bool Circuits::Queue::erase(EventId id)
{
    const auto node = heads_.extract(id);
    return node && by_tenant_.erase({node.mapped().origin.tenant, id}) > 0;
}

auto Circuits::Queue::next_tenant()
{
    const auto end_of = [&](std::uint32_t tenant) { return by_tenant_.upper_bound({tenant, EventId{INT64_MAX}}); };
    const auto first = end_of(last_tenant_) == by_tenant_.end() ? by_tenant_.begin() : end_of(last_tenant_);
    last_tenant_ = first->first;
    return std::pair(first, end_of(last_tenant_));
}

EventId Circuits::Queue::newest_of(std::optional<std::uint32_t> tenant)
{
    const auto end = by_tenant_.upper_bound({tenant.value_or(0), EventId{INT64_MAX}});
    const bool has_any = end != by_tenant_.begin() && std::prev(end)->first == tenant;
    return std::prev(has_any ? end : next_tenant().second)->second;
}

std::vector<RoutePolicy> Circuits::policies() const
{
    std::vector<RoutePolicy> policies;
    policies.reserve(circuits_.size());
    for (const auto &[name, circuit] : circuits_)
        policies.push_back({fnv1a(name), circuit.policy});
    std::ranges::sort(policies, {}, [](const RoutePolicy &route) {
        const WallTime since = route.policy.failing_since();
        return std::tuple(!route.policy.is_outage(), !route.policy.mostly_fails(), since == WallTime{}, since);
    });
    return policies;
}

void Circuits::remember(std::span<const RoutePolicy> policies)
{
    for (const auto &[route, policy] : policies)
        remembered_.emplace(route, policy);
    if (policies.size() == RoutePolicies().size() && policies.back().route != 0)
        unlisted_ = policies.back().policy;
}

void Circuits::restore(std::string_view route, EventId failed)
{
    for (const std::string_view name : {route, function}) {
        const auto found = remembered_.find(fnv1a(name));
        const auto policy = found != remembered_.end() ? found->second : name == route ? unlisted_ : std::nullopt;
        if (!policy)
            continue;
        const auto named = circuits_.try_emplace(std::string(name)).first;
        named->second.policy = *policy;
        named->second.failed.insert(failed);
        update(named);
    }
}

void Circuits::probe_immediately()
{
    for (auto named = circuits_.begin(); named != circuits_.end(); ++named) {
        named->second.is_asked = named->second.is_open;
        update(named);
    }
}

bool Circuits::is_open(std::string_view name) const
{
    const auto named = any_open() ? circuits_.find(name) : circuits_.end();
    return named != circuits_.end() && named->second.is_open;
}

bool Circuits::bars(std::string_view route, EventId id) const
{
    return holds(route) && !circuits_.find(gate_of(route))->second.probes.contains(id);
}

bool Circuits::is_last_failure(std::string_view route, EventId id) const
{
    return std::ranges::any_of(std::array{route, function}, [&](std::string_view name) {
        const auto named = circuits_.find(name);
        return named != circuits_.end() && named->second.failed.size() == 1 && named->second.failed.contains(id);
    });
}

FailurePolicy Circuits::policy(std::string_view name) const
{
    const auto named = circuits_.find(name);
    return named == circuits_.end() ? FailurePolicy() : named->second.policy;
}

Fault Circuits::failed(std::string_view name, const Failure &failure, WallTime now)
{
    const auto named = circuits_.try_emplace(std::string(name)).first;
    Circuit &circuit = named->second;
    circuit.failed.insert(failure.id);
    circuit.passed_newest = 0;
    if (circuit.untried.empty())
        circuit.bad_tenants.clear();
    else if (!circuit.is_open)
        circuit.bad_tenants.insert(failure.origin.tenant);
    const Fault fault = circuit.policy.failed(failure, now);
    const bool has_company =
        name != function && fault != Fault::event && failing_routes_ > (circuit.is_failing ? 1 : 0);
    const bool is_full = failure.is_full_again || has_company;
    if (is_full)
        circuit.policy.back_off(now);
    update(named);
    if (circuit.is_open)
        extra_probes_ = 0;
    return is_full ? Fault::destination : fault;
}

void Circuits::succeeded(std::string_view name, EventId id, WallTime now, Origin origin)
{
    const auto named = circuits_.find(name);
    if (named == circuits_.end())
        return;
    Circuit &circuit = named->second;
    const bool is_open_route = circuit.is_open && name != function;
    // Confirms wait for the disk and refusals do not, so only a probe shows that a full queue has room again.
    // Another confirm leaves the circuit open, but its outage cannot have begun any earlier.
    circuit.policy.succeeded(now);
    if (is_open_route && !circuit.probes.contains(id)) {
        circuit.policy.back_off(now);
    } else if (!is_open_route) {
        circuit.closed_by = id < circuit.closed_by ? EventId{} : circuit.closed_by;
    } else if (circuit.closed_by != EventId{} && circuit.probed_untried &&
               (!circuit.untried.empty() || circuit.probes.size() > 1) &&
               ++circuit.passed_newest < most_passed_newest) {
        // When the circuit last closed, its oldest events opened it again. They may be a run of bad events, which would
        // let only one good event pass each time. So the newest events go on while they succeed. The circuit
        // stays open for the last of them, or the bad ones would overtake the same few events again and again.
        circuit.policy.back_off(now);
        for (const auto tenant : {std::optional(origin.tenant), std::optional<std::uint32_t>()})
            if (!circuit.untried.empty())
                start_probe(circuit, circuit.untried.newest_of(tenant));
    } else {
        circuit.closed_by = circuit.probed_untried ? id : EventId{};
        circuit.passed_newest = 0;
        extra_probes_ += 2;
    }
    update(named);
}

void Circuits::count(std::string_view name, std::size_t waiting, int delivered, WallTime now)
{
    if (const auto named = circuits_.find(name); named != circuits_.end())
        named->second.policy.count(static_cast<std::int64_t>(waiting), delivered, now);
}

void Circuits::retry_succeeded(std::string_view name, WallTime now)
{
    if (const auto named = circuits_.find(name); named != circuits_.end())
        named->second.policy.retry_succeeded(now);
}

void Circuits::forget(std::string_view route, EventId id)
{
    for (const std::string_view name : {route, function})
        if (const auto named = circuits_.find(name);
            named != circuits_.end() && named->second.failed.erase(id) > 0 && named->second.failed.empty())
            remove(name);
}

void Circuits::remove(std::string_view name)
{
    const auto named = circuits_.find(name);
    if (named == circuits_.end())
        return;
    named->second.policy.forget_failures();
    release(named->second, SIZE_MAX);
    update(named);
    circuits_.erase(named);
}

void Circuits::enqueue(std::string_view route, const Head &head)
{
    withdraw(route, head.id);
    const auto named = circuits_.find(gate_of(route));
    Circuit &circuit = named->second;
    (head.kind == Try::first ? circuit.untried : circuit.retries).add(head);
    // The hints also see the failed events, so that no other of their tenant and type looks promising.
    if (hints_.is_promising(head.key, head.origin, circuit.policy) && head.kind == Try::first)
        ProbeHints::add_waiting(circuit.promising, head.id);
    update(named);
}

void Circuits::let_pass(std::string_view route, EventId id)
{
    const auto named = circuits_.find(gate_of(route));
    named->second.probes.insert(id);
    update(named);
}

void Circuits::withdraw(std::string_view route, EventId id)
{
    for (const std::string_view name : {route, function}) {
        const auto named = circuits_.find(name);
        if (named == circuits_.end())
            continue;
        Circuit &circuit = named->second;
        if (circuit.probes.erase(id) > 0 || circuit.untried.erase(id) || circuit.retries.erase(id))
            update(named);
    }
}

// WallTime::max() if no such event waits. next_probe() deals with a clock that was set back.
WallTime Circuits::next_try(Named named, Try kind)
{
    const auto &[name, circuit] = *named;
    if ((kind == Try::first ? circuit.untried : circuit.retries).empty())
        return WallTime::max();
    if (circuit.is_asked)
        return {};
    if (name == function)
        return circuit.policy.next_try(kind, WallTime::max());
    // At a broker, only an event that is promising, or has arrived during the outage, is worth a probe each second.
    const bool has_arrival = !circuit.promising.empty() ||
                             circuit.untried.heads().upper_bound(circuit.backlog_end) != circuit.untried.heads().end();
    return has_arrival ? circuit.policy.next_try(kind, WallTime::max(), probe_spacing)
                       : circuit.policy.next_costly_try();
}

// Derives the counts and the plan from the circuit. Every change of a circuit ends here.
void Circuits::update(Named named)
{
    auto &[name, circuit] = *named;
    const auto count = [](int &sum, bool &flag, bool value) { sum += int{value} - int{std::exchange(flag, value)}; };
    count(open_, circuit.is_open, circuit.policy.is_backing_off());
    count(failing_routes_, circuit.is_failing, name != function && circuit.policy.failing_since() != WallTime{});
    if (const auto planned = std::exchange(circuit.probe_at, std::nullopt))
        plan_.erase({*planned, name});
    closed_.erase(name);
    if (!circuit.is_open) {
        circuit.probes.clear();
        circuit.backlog_end = {};
        if (!circuit.untried.empty() || !circuit.retries.empty())
            closed_.insert(name);
        return;
    }
    const WallTime due = std::min(next_try(named, Try::first), next_try(named, Try::retry));
    if (circuit.probes.empty() && due != WallTime::max()) {
        circuit.probe_at = due;
        plan_.emplace(due, name);
    }
}

std::optional<WallTime> Circuits::next_due(WallTime now) const
{
    return released_.empty() && closed_.empty() ? next_probe(now) : now;
}

std::optional<WallTime> Circuits::next_probe(WallTime now) const
{
    if (plan_.empty())
        return std::nullopt;
    auto [due, name] = *plan_.begin();
    if (name != function)
        due = extra_probes_ > 0 ? now : std::max(due, probed_at_ + probe_spacing);
    return due > now + FailurePolicy::longest_probe_wait ? now : due; // the clock was set back
}

// Untried events go as the policy says, and retries in turn. At a broker, the smallest message replaces every other
// retry, because a queue with a limit in bytes may never accept a large one.
EventId Circuits::choose(Circuit &circuit, bool size_matters)
{
    if (circuit.probed_untried) {
        std::erase_if(circuit.promising, [&](EventId id) { return !circuit.untried.heads().contains(id); });
        if (!circuit.promising.empty())
            return circuit.promising.back();
        const auto oldest = circuit.untried.heads().upper_bound(circuit.backlog_end);
        return circuit.policy.probes_oldest() && oldest != circuit.untried.heads().end() ? oldest->first
                                                                                         : circuit.untried.newest();
    }
    const Head *chosen = nullptr;
    for (auto [each, end] = circuit.retries.next_tenant(); each != end; ++each)
        if (const Head &head = circuit.retries.heads().at(each->second); chosen == nullptr || head.due < chosen->due)
            chosen = &head;
    if (std::exchange(circuit.probes_smallest, size_matters && !circuit.probes_smallest))
        for (const Queue *queue : {&circuit.untried, &circuit.retries})
            for (const auto &[id, head] : queue->heads())
                chosen = head.bytes < chosen->bytes ? &head : chosen;
    return chosen->id;
}

// After an outage, the heads leave in the log's order. If some keep failing, the tenants take turns, and three in four
// heads are untried ones. Those of a failing tenant then leave from both ends, so that a night's bad events do not hold
// up those of the morning. The end changes only after several, or two tenants would each keep one.
EventId Circuits::next_to_release(Circuit &circuit)
{
    const auto oldest = [](const Queue &queue) {
        return queue.empty() ? EventId{INT64_MAX} : queue.heads().begin()->first;
    };
    const unsigned turn = circuit.released++ % 8;
    if (circuit.bad_tenants.empty() && !circuit.untried.empty())
        return std::min(oldest(circuit.untried), oldest(circuit.retries));
    if (circuit.untried.empty() || (turn % 4 == 3 && !circuit.retries.empty()))
        return circuit.retries.next_tenant().first->second;
    const auto [first, end] = circuit.untried.next_tenant();
    return (turn < 4 && circuit.bad_tenants.contains(first->first) ? std::prev(end) : first)->second;
}

void Circuits::release(Circuit &circuit, std::size_t most)
{
    for (; most > 0 && !(circuit.untried.empty() && circuit.retries.empty()); --most) {
        const EventId id = released_.emplace_back(next_to_release(circuit));
        circuit.untried.erase(id);
        circuit.retries.erase(id);
    }
}

void Circuits::start_probe(Circuit &circuit, EventId id)
{
    if (circuit.backlog_end == EventId{})
        circuit.backlog_end = circuit.untried.empty() ? id : circuit.untried.newest();
    std::erase(circuit.promising, id);
    circuit.untried.erase(id);
    circuit.retries.erase(id);
    circuit.probes.insert(id);
    circuit.newest_probed = std::max(circuit.newest_probed, id);
    released_.push_back(id);
}

std::vector<EventId> Circuits::take_due(std::size_t most, WallTime now)
{
    while (!closed_.empty() && released_.size() < most) {
        const auto named = circuits_.find(*closed_.begin());
        release(named->second, most - released_.size());
        update(named);
    }
    while (next_probe(now).value_or(WallTime::max()) <= now) {
        const auto named = circuits_.find(plan_.begin()->second);
        auto &[name, circuit] = *named;
        const WallTime due = std::max(now, plan_.begin()->first);
        // An event that has just arrived may take a retry's turn, but not twice in a row.
        const bool has_arrival = !circuit.untried.empty() && circuit.untried.newest() > circuit.newest_probed;
        const bool is_untried_turn = !circuit.probed_untried || (has_arrival && !circuit.probed_arrival);
        circuit.probed_arrival = has_arrival;
        circuit.probed_untried =
            next_try(named, Try::first) <= due && (next_try(named, Try::retry) > due || is_untried_turn);
        start_probe(circuit, choose(circuit, name != function));
        circuit.is_asked = false;
        update(named);
        probed_at_ = now;
        extra_probes_ = std::max(extra_probes_ - 1, 0);
    }
    return std::exchange(released_, {});
}

} // namespace outbox::relay
