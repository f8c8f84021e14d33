// The kind of an event is a hash of the fields that a relay's filter reads. Plain C++.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <span>
#include <string_view>

namespace outbox::log {

// Never 0.
inline std::uint32_t kind_of(std::string_view event_type, std::string_view entity_type, std::string_view initiator_type)
{
    const std::hash<std::string_view> hash;
    return static_cast<std::uint32_t>((hash(event_type) * 31 + hash(entity_type)) * 31 + hash(initiator_type)) | 1U;
}

// The kinds of one transaction's events.
class KindSet {
  public:
    void add(std::uint32_t kind)
    {
        if (is_full() || std::ranges::count(kinds(), kind) > 0)
            return;
        if (count_ < kinds_.size())
            kinds_[count_] = kind;
        ++count_;
    }

    bool empty() const { return count_ == 0; }
    bool is_full() const { return count_ > kinds_.size(); }
    // Empty if there are too many.
    std::span<const std::uint32_t> kinds() const { return {kinds_.data(), is_full() ? 0 : count_}; }

  private:
    std::array<std::uint32_t, 16> kinds_{};
    std::size_t count_ = 0;
};

} // namespace outbox::log
