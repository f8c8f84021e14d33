// How values are written between a lane and its sender. Both run on one machine, so numbers keep their native form. A
// text or a list begins with its length.
#pragma once

#include "base/text_writer.hpp"

#include <array>
#include <chrono>
#include <cstdint>
#include <cstring>
#include <map>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <tuple>
#include <variant>
#include <vector>

namespace outbox::transport::remote {

// The other side has sent something that the protocol does not allow.
class InvalidFrame : public std::runtime_error {
  public:
    InvalidFrame() : std::runtime_error("invalid frame") {}
};

inline void require_valid(bool condition)
{
    if (!condition)
        throw InvalidFrame();
}

// A structure's specialization has `of(value)`, which returns references to the members that are sent.
template <typename Structure>
struct Layout;

template <typename First, typename Second>
struct Layout<std::pair<First, Second>> {
    static auto of(auto &pair) { return std::tie(pair.first, pair.second); }
};

using Length = std::uint32_t;

class Encoder {
  public:
    explicit Encoder(TextWriter &writer) : writer_(writer) {}

    template <typename... Values>
    void operator()(const Values &...values)
    {
        (put(values), ...);
    }

  private:
    template <typename Value>
    void put(const Value &value)
    {
        if constexpr (std::is_arithmetic_v<Value> || std::is_enum_v<Value>) {
            writer_.put(std::string_view(reinterpret_cast<const char *>(&value), sizeof value));
        } else if constexpr (std::is_pointer_v<Value>) {
            put(*value);
        } else if constexpr (std::is_convertible_v<Value, std::string_view>) {
            put(static_cast<Length>(value.size()));
            writer_.put(value);
        } else if constexpr (requires { value.begin(); }) {
            put(static_cast<Length>(value.size()));
            for (const auto &item : value)
                put(item);
        } else {
            std::apply(*this, Layout<Value>::of(value));
        }
    }

    template <typename Count, typename Period>
    void put(const std::chrono::duration<Count, Period> &duration)
    {
        put(duration.count());
    }

    void put(std::chrono::steady_clock::time_point time) { put(time.time_since_epoch()); }

    template <typename Value>
    void put(const std::optional<Value> &value)
    {
        put(value.has_value());
        if (value)
            put(*value);
    }

    template <typename... Alternatives>
    void put(const std::variant<Alternatives...> &value)
    {
        put(static_cast<std::uint8_t>(value.index()));
        std::visit(*this, value);
    }

    TextWriter &writer_;
};

// Throws InvalidFrame. It allocates no more than the bytes account for. The caller checks the range of an enum.
// Texts and lists keep their buffers, so reading into the value of an earlier frame rarely allocates.
class Decoder {
  public:
    explicit Decoder(std::string_view bytes) : rest_(bytes) {}

    template <typename Value>
    Value next()
    {
        Value value{};
        get(value);
        return value;
    }

    // The remaining bytes must be exactly these values.
    template <typename... Values>
    void read_all(Values &...values)
    {
        (get(values), ...);
        require_valid(rest_.empty());
    }

  private:
    std::string_view take(std::size_t size)
    {
        require_valid(size <= rest_.size());
        return std::exchange(rest_, rest_.substr(size)).substr(0, size);
    }

    template <typename Value>
    void get(Value &value)
    {
        if constexpr (std::is_arithmetic_v<Value> || std::is_enum_v<Value>)
            std::memcpy(&value, take(sizeof value).data(), sizeof value);
        else
            std::apply([this](auto &...members) { (this->get(members), ...); }, Layout<Value>::of(value));
    }

    void get(bool &value) { value = next<std::uint8_t>() != 0; }
    void get(std::string &text) { text = take(next<Length>()); }

    template <typename Count, typename Period>
    void get(std::chrono::duration<Count, Period> &duration)
    {
        duration = std::chrono::duration<Count, Period>(next<Count>());
    }

    // That clock is the same in all processes.
    void get(std::chrono::steady_clock::time_point &time)
    {
        time = std::chrono::steady_clock::time_point(next<std::chrono::steady_clock::duration>());
    }

    template <typename Item, std::size_t Count>
    void get(std::array<Item, Count> &items)
    {
        require_valid(next<Length>() == Count);
        for (Item &item : items)
            get(item);
    }

    template <typename Value>
    void get(std::optional<Value> &value)
    {
        if (next<bool>())
            get(value ? *value : value.emplace());
        else
            value.reset();
    }

    template <typename Item>
    void get(std::vector<Item> &items)
    {
        const auto count = next<Length>();
        require_valid(count <= rest_.size());
        items.resize(count);
        for (Item &item : items)
            get(item);
    }

    template <typename Key, typename Value>
    void get(std::map<Key, Value> &items)
    {
        auto pairs = next<std::vector<std::pair<Key, Value>>>();
        items = {pairs.begin(), pairs.end()};
    }

    template <typename... Alternatives>
    void get(std::variant<Alternatives...> &value)
    {
        const auto wanted = next<std::uint8_t>();
        require_valid(wanted < sizeof...(Alternatives));
        std::size_t index = 0;
        ((index++ == wanted ? get(holding<Alternatives>(value)) : void()), ...);
    }

    template <typename Alternative>
    static Alternative &holding(auto &variant)
    {
        Alternative *held = std::get_if<Alternative>(&variant);
        return held != nullptr ? *held : variant.template emplace<Alternative>();
    }

    std::string_view rest_;
};

} // namespace outbox::transport::remote
