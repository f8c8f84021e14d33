// Appends many short pieces to a string. They are collected on the stack, because each std::string::append() is a call
// that costs more than copying a few bytes. Plain C++.
#pragma once

#include <array>
#include <charconv>
#include <concepts>
#include <string>
#include <string_view>
#include <utility>

namespace outbox {

class TextWriter {
  public:
    explicit TextWriter(std::string &text) : text_(text) {}

    [[gnu::always_inline]] void put(std::string_view piece)
    {
        if (piece.size() > buffer_.size() - used_) {
            flush().append(piece);
            return;
        }
        // GCC does not always inline std::string_view::copy(), and then calls memcpy() even for a short literal.
        std::char_traits<char>::copy(buffer_.data() + used_, piece.data(), piece.size());
        used_ += piece.size();
    }

    void put_number(std::integral auto number)
    {
        constexpr std::size_t longest = 20;
        if (buffer_.size() - used_ < longest)
            flush();
        char *start = buffer_.data() + used_;
        used_ += static_cast<std::size_t>(std::to_chars(start, start + longest, number).ptr - start);
    }

    // The string is complete only after this.
    std::string &flush() { return text_.append(buffer_.data(), std::exchange(used_, 0)); }

  private:
    std::string &text_;
    std::array<char, 512> buffer_;
    std::size_t used_ = 0;
};

} // namespace outbox
