#include "relay/flow/claims.hpp"

namespace outbox::relay {

// Spares a malloc per claim and key. It is never destroyed, so that it outlives all claims.
std::pmr::memory_resource *Claims::memory()
{
    static auto *const pool = new std::pmr::unsynchronized_pool_resource;
    return pool;
}

void Claims::add(Claim claim)
{
    const Seq seq = first_ + claims_.size();
    const OrderingKey key = claim.key;
    const std::size_t bytes = claim.bytes;
    claim.state = Claim::State::waiting;
    claims_.push_back(std::move(claim)); // first: its chain must not lead to what there was no memory for
    ++unsettled_;
    bytes_ += bytes;
    bool waits = false;
    if (key) {
        const auto [chain, is_first] = chains_.try_emplace(*key, Chain{seq, seq});
        if (!is_first) {
            (*this)[chain->second.last].next_of_key = seq;
            claims_.back().previous_of_key = chain->second.last;
            chain->second.last = seq;
            waits = ordering_ == Ordering::strict;
        }
    }
    if (!waits)
        make_ready(seq);
}

void Claims::add_settled(log::EventId id)
{
    Claim claim;
    claim.id = id;
    claim.state = Claim::State::settled;
    claims_.push_back(std::move(claim));
    drop_settled_prefix();
}

void Claims::make_ready(Seq seq)
{
    (*this)[seq].state = Claim::State::ready;
    if (claim(seq).transform == Claim::Transform::done)
        ready_.push(seq);
    else
        untransformed_.insert(seq);
}

void Claims::transformed(Seq seq)
{
    Claim &claim = (*this)[seq];
    claim.transform = Claim::Transform::done;
    bytes_ += claim.message->body.size() - std::exchange(claim.bytes, claim.message->body.size());
    if (untransformed_.erase(seq) > 0)
        ready_.push(seq);
}

std::optional<Seq> Claims::next_ready()
{
    while (!ready_.empty()) {
        const Seq seq = ready_.top();
        if (seq >= first_ && claim(seq).state == Claim::State::ready)
            return seq;
        ready_.pop();
    }
    return std::nullopt;
}

std::optional<Seq> Claims::next_waiting(Seq seq) const
{
    const Seq next = claim(seq).next_of_key;
    return next != 0 && claim(next).state == Claim::State::waiting && claim(next).transform == Claim::Transform::done
               ? std::optional(next)
               : std::nullopt;
}

std::optional<std::pair<Seq, Seq>> Claims::newest_behind_gathered() const
{
    const Claim &newest = claims_.back();
    if (!newest.key || newest.state != Claim::State::waiting || newest.transform != Claim::Transform::done)
        return std::nullopt;
    const Seq head = chains_.find(*newest.key)->second.first;
    const Seq before = newest.previous_of_key;
    if (!gathered_still(head) || (before != head && !claim(before).expected))
        return std::nullopt;
    return std::pair(first_ + claims_.size() - 1, before);
}

void Claims::gathered(Seq seq)
{
    (*this)[seq].state = Claim::State::gathered;
}

void Claims::published(Seq seq)
{
    Claim &claim = (*this)[seq];
    claim.state = Claim::State::in_flight;
    claim.out_before = true;
    bytes_in_flight_ += claim.bytes;
}

void Claims::came_back(Seq seq)
{
    Claim &claim = (*this)[seq];
    if (claim.state == Claim::State::in_flight)
        bytes_in_flight_ -= claim.bytes;
    if (ordering_ == Ordering::strict && claim.key && chains_.find(*claim.key)->second.first != seq)
        claim.state = Claim::State::waiting;
    else
        make_ready(seq);
}

void Claims::settled(Seq seq)
{
    Claim &claim = (*this)[seq];
    if (claim.state == Claim::State::in_flight)
        bytes_in_flight_ -= claim.bytes;
    claim.state = Claim::State::settled;
    --unsettled_;
    bytes_ -= claim.bytes;
    claim.message = {};
    if (claim.transform != Claim::Transform::done)
        untransformed_.erase(seq);
    if (claim.key)
        leave_chain(*claim.key);
    drop_settled_prefix();
}

void Claims::confirmed(Seq seq)
{
    if (const auto &key = (*this)[seq].key) {
        Chain &chain = chains_.find(*key)->second;
        chain.newest_confirmed = std::max(chain.newest_confirmed, seq);
    }
    settled(seq);
}

// The chain begins with its first unsettled claim, or is gone.
void Claims::leave_chain(std::uint64_t key)
{
    const auto chain = chains_.find(key);
    Seq first = chain->second.first;
    while (first != 0 && claim(first).state == Claim::State::settled)
        first = claim(first).next_of_key;
    if (first == 0) {
        chains_.erase(chain);
        return;
    }
    chain->second.first = first;
    if (claim(first).state == Claim::State::waiting)
        make_ready(first);
}

std::vector<Seq> Claims::with_followers(Seq seq) const
{
    std::vector<Seq> found{seq};
    for (Seq next = claim(seq).next_of_key; next != 0; next = claim(next).next_of_key)
        if (at_rest(claim(next)))
            found.push_back(next);
    return found;
}

std::vector<Seq> Claims::oldest_keys(const std::function<bool(const Claim &)> &chosen, std::size_t most) const
{
    std::set<std::uint64_t> left_out;
    const auto is_taken = [&](const Claim &each) {
        if (chosen(each))
            return !each.key || !left_out.contains(*each.key);
        if (each.key)
            left_out.insert(*each.key);
        return false;
    };
    return find_at_rest(is_taken, most);
}

std::vector<Seq> Claims::newest_keys(const std::function<bool(const Claim &)> &chosen, std::size_t most) const
{
    std::vector<Seq> found;
    for (Seq head = first_ + claims_.size(); head-- > first_ && found.size() < most;)
        if (const Claim &each = claim(head);
            each.state == Claim::State::ready && (!each.key || chains_.at(*each.key).first == head) && chosen(each))
            for (Seq seq = head; seq != 0 && found.size() < most && claim(seq).transform == each.transform;
                 seq = claim(seq).next_of_key)
                found.push_back(seq);
    return found;
}

bool Claims::overtaken(Seq seq) const
{
    const auto &key = claim(seq).key;
    return key && chains_.find(*key)->second.newest_confirmed > seq;
}

bool Claims::follows_a_confirm(Seq seq) const
{
    const auto &key = claim(seq).key;
    return key && chains_.find(*key)->second.newest_confirmed != 0;
}

void Claims::drop_settled_prefix()
{
    while (!claims_.empty() && claims_.front().state == Claim::State::settled) {
        interleaved_ = std::max(interleaved_, claims_.front().id);
        claims_.pop_front();
        ++first_;
    }
    // A handler's lane never calls next_ready(), so nothing else would remove its entries.
    while (!ready_.empty() && ready_.top() < first_)
        ready_.pop();
}

log::IdRanges Claims::outstanding() const
{
    struct Known {
        log::EventId id;
        bool settled;
    };
    std::vector<Known> known;
    known.reserve(claims_.size());
    for (const Claim &claim : claims_)
        known.push_back({claim.id, claim.parked || claim.is_ahead || claim.state == Claim::State::settled});
    std::sort(known.begin(), known.end(), [](const Known &a, const Known &b) { return a.id < b.id; });

    log::IdRanges ranges;
    for (std::size_t i = 0; i < known.size();) {
        if (known[i].settled) {
            ++i;
            continue;
        }
        std::size_t last = i;
        while (known[i].id > interleaved_ && last + 1 < known.size() && !known[last + 1].settled)
            ++last;
        ranges.append(known[i].id, known[last].id);
        i = last + 1;
    }
    return ranges;
}

std::vector<log::EventId> Claims::published_ids() const
{
    std::vector<log::EventId> ids;
    for (const Claim &claim : claims_)
        if (claim.out_before && claim.state != Claim::State::settled)
            ids.push_back(claim.id);
    return ids;
}

} // namespace outbox::relay
