// The latest numbers of a sequence that were taken, but that no pulled row has had. Plain C++.
#pragma once

#include <algorithm>
#include <cstdint>
#include <set>
#include <vector>

namespace outbox::pull {

class UnusedNumbers {
  public:
    static constexpr std::int64_t capacity = 1000;

    struct Range {
        std::int64_t first;
        std::int64_t last;
        bool operator==(const Range &) const = default;
    };

    void note_taken_below(std::int64_t end)
    {
        if (end <= highest_)
            return;
        for (std::int64_t number = std::max(highest_ + 1, end - capacity); number < end; ++number)
            numbers_.insert(numbers_.end(), number);
        highest_ = end - 1;
        while (std::ssize(numbers_) > capacity)
            numbers_.erase(numbers_.begin());
    }

    void note_used(std::int64_t number)
    {
        if (number > highest_)
            note_taken_below(number);
        highest_ = std::max(highest_, number);
        numbers_.erase(number);
    }

    std::vector<Range> ranges_below(std::int64_t end) const
    {
        std::vector<Range> ranges;
        for (auto number = numbers_.begin(); number != numbers_.end() && *number < end; ++number)
            if (!ranges.empty() && ranges.back().last + 1 == *number)
                ranges.back().last = *number;
            else
                ranges.push_back({*number, *number});
        return ranges;
    }

  private:
    std::set<std::int64_t> numbers_;
    std::int64_t highest_ = 0; // that is known to be taken
};

} // namespace outbox::pull
