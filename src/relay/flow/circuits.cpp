#include "relay/flow/circuits.hpp"

#include "base/fnv1a.hpp"

namespace outbox::relay {

using log::EventId;
using Try = FailurePolicy::Try;

namespace {

constexpr std::chrono::seconds probe_spacing{1};

} // namespace

std::vector<RoutePolicy> Circuits::policies() const
{
    std::vector<RoutePolicy> policies;
    policies.reserve(circuits_.size());
    for (const auto &[name, circuit] : circuits_)
        policies.push_back({fnv1a(name), circuit.policy});
    std::ranges::sort(policies, {}, [](const RoutePolicy &route) {
        const WallTime since = route.policy.failing_since();
        return std::tuple(!route.policy.is_outage(), since == WallTime{}, since);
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
    const Fault fault = circuit.policy.failed(failure, now);
    const bool has_company =
        name != function && fault != Fault::event && failing_routes_ > (circuit.is_failing ? 1 : 0);
    if (failure.is_full_again || has_company)
        circuit.policy.back_off(now);
    update(named);
    if (circuit.is_open)
        extra_probes_ = 0;
    return circuit.policy.is_outage() ? Fault::destination : fault;
}

void Circuits::succeeded(std::string_view name, EventId id, WallTime now)
{
    const auto named = circuits_.find(name);
    if (named == circuits_.end())
        return;
    if (named->second.is_open && name != function) {
        // Confirms wait for the disk and refusals do not, so only a probe shows that a full queue has room again.
        if (!named->second.probes.contains(id))
            return;
        extra_probes_ += 2;
    }
    named->second.policy.succeeded(now);
    update(named);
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
    update(named);
    circuits_.erase(named);
}

void Circuits::enqueue(std::string_view route, const Head &head)
{
    withdraw(route, head.id);
    const auto named = circuits_.find(gate_of(route));
    (head.kind == Try::first ? named->second.untried : named->second.retries).heads.emplace(head.id, head);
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
        if (!is_open(name))
            continue;
        const auto named = circuits_.find(name);
        Circuit &circuit = named->second;
        if (circuit.probes.erase(id) + circuit.untried.heads.erase(id) + circuit.retries.heads.erase(id) > 0)
            update(named);
    }
}

// WallTime::max() if no such event waits. next_due() deals with a clock that was set back.
WallTime Circuits::next_try(Named named, Try kind)
{
    const auto &[name, circuit] = *named;
    if ((kind == Try::first ? circuit.untried : circuit.retries).heads.empty())
        return WallTime::max();
    if (circuit.is_asked)
        return {};
    return name == function ? circuit.policy.next_try(kind, WallTime::max()) : circuit.policy.next_costly_try();
}

// Derives the counts and the plan from the circuit. Every change of a circuit ends here.
void Circuits::update(Named named)
{
    auto &[name, circuit] = *named;
    const auto count = [](int &sum, bool &flag, bool value) { sum += int{value} - int{std::exchange(flag, value)}; };
    count(open_, circuit.is_open, circuit.policy.is_backing_off() && (name != function || function_backs_off_));
    count(failing_routes_, circuit.is_failing, name != function && circuit.policy.failing_since() != WallTime{});
    if (const auto planned = std::exchange(circuit.probe_at, std::nullopt))
        plan_.erase({*planned, name});
    if (!circuit.is_open) {
        circuit.probes.clear();
        for (Queue *queue : {&circuit.untried, &circuit.retries})
            for (const auto &[id, head] : std::exchange(queue->heads, {}))
                released_.push_back(id);
    }
    const WallTime due = std::min(next_try(named, Try::first), next_try(named, Try::retry));
    if (circuit.probes.empty() && due != WallTime::max()) {
        circuit.probe_at = due;
        plan_.emplace(due, name);
    }
}

std::optional<WallTime> Circuits::next_due(WallTime now) const
{
    if (!released_.empty())
        return now;
    if (plan_.empty())
        return std::nullopt;
    auto [due, name] = *plan_.begin();
    if (name != function)
        due = extra_probes_ > 0 ? now : std::max(due, probed_at_ + probe_spacing);
    return due > now + FailurePolicy::longest_probe_wait ? now : due; // the clock was set back
}

// Untried events go newest first, and retries in turn. At a broker, every other probe is the smallest message instead,
// because a queue with a limit in bytes may never accept a large one.
EventId Circuits::choose(Queue &queue, Try kind, bool size_matters)
{
    const bool by_size = std::exchange(queue.takes_smallest, size_matters && !queue.takes_smallest);
    if (kind == Try::first && !by_size)
        return queue.heads.rbegin()->first;
    const auto rank = [&](const auto &each) {
        const Head &head = each.second;
        return std::tuple(by_size ? head.bytes : 0, kind == Try::retry ? head.due : WallTime{}, -head.id.value);
    };
    return std::ranges::min_element(queue.heads, {}, rank)->first;
}

std::vector<EventId> Circuits::take_due(WallTime now)
{
    std::vector<EventId> ids = std::exchange(released_, {});
    while (next_due(now).value_or(WallTime::max()) <= now) {
        const auto named = circuits_.find(plan_.begin()->second);
        auto &[name, circuit] = *named;
        const WallTime due = std::max(now, plan_.begin()->first);
        circuit.probed_untried =
            next_try(named, Try::first) <= due && (next_try(named, Try::retry) > due || !circuit.probed_untried);
        Queue &queue = circuit.probed_untried ? circuit.untried : circuit.retries;
        ids.push_back(choose(queue, circuit.probed_untried ? Try::first : Try::retry, name != function));
        queue.heads.erase(ids.back());
        circuit.probes.insert(ids.back());
        circuit.is_asked = false;
        update(named);
        probed_at_ = now;
        extra_probes_ = std::max(extra_probes_ - 1, 0);
    }
    return ids;
}

} // namespace outbox::relay
