// Arrays in the current memory context. Server regime.
#pragma once

#include "pg/postgres.hpp"

#include <span>

namespace outbox::pg {

// All bytes are zero.
template <typename T>
std::span<T> make_array(std::size_t count)
{
    return {static_cast<T *>(palloc0(sizeof(T) * count)), count};
}

// The copy is aligned.
inline std::string_view copy_of(std::string_view bytes)
{
    return {static_cast<char *>(std::memcpy(palloc(bytes.size()), bytes.data(), bytes.size())), bytes.size()};
}

// An array that grows. It stays in the memory context of its first item, and has no destructor.
template <typename T>
class Vector {
  public:
    // Returns the copy, which the next call may move.
    T *push_back(const T &item)
    {
        constexpr std::size_t first_capacity = 8;
        if (size_ == capacity_) {
            capacity_ = std::max(capacity_ * 2, first_capacity);
            items_ = static_cast<T *>(items_ == nullptr ? palloc(sizeof(T) * capacity_)
                                                        : repalloc(items_, sizeof(T) * capacity_));
        }
        items_[size_] = item;
        return &items_[size_++];
    }

    T *begin() const { return items_; }
    T *end() const { return items_ + size_; }
    std::size_t size() const { return size_; }
    bool empty() const { return size_ == 0; }

  private:
    T *items_ = nullptr;
    std::size_t size_ = 0;
    std::size_t capacity_ = 0;
};

} // namespace outbox::pg
