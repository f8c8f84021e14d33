// A template over an event: text with fields in braces, "{entity_type}.{event_type}", as options such as routing_key
// have them. {headers.name} is a header that the event was emitted with. Doubled braces stand for themselves. A field
// that is null in the event, and a header that it does not have, becomes empty. Plain C++.
#pragma once

#include "log/event.hpp"

#include <string>
#include <string_view>
#include <vector>

namespace outbox::relay {

// The field {ordering_key}, which is equal for all events of an ordering key. An event without a key is unordered, so
// its event_id spreads it over the partitions. A longer key becomes a hash, so that it fits into a routing key. These
// values must never change: an upgrade would move a key to another queue.
inline constexpr std::size_t longest_ordering_key_field = 128; // bytes
std::string ordering_key_field(const log::EventView &event);

class EventTemplate {
  public:
    EventTemplate() = default; // the empty text

    // Throws OptionError, which names the option, for an unknown field or an unpaired brace.
    // `placeholder` names a further field, whose value the caller passes to expand().
    static EventTemplate parse(std::string_view text, std::string_view option, std::string_view placeholder = {});

    // `escape` is applied to all text that comes from the event.
    std::string expand(const log::EventView &event, std::string (*escape)(std::string_view) = nullptr,
                       std::string_view placeholder = {}) const;
    // The same into an existing string, whose memory is reused.
    void expand_into(std::string &expanded, const log::EventView &event,
                     std::string (*escape)(std::string_view) = nullptr, std::string_view placeholder = {}) const;
    const std::string &text() const { return text_; }
    bool empty() const { return parts_.empty(); }
    bool constant() const; // the same for every event
    bool uses_headers() const;
    bool uses_ordering_key() const;
    bool uses_placeholder() const;
    bool operator==(const EventTemplate &other) const { return text_ == other.text_; }

  private:
    using Field = std::string_view (*)(const log::EventView &);
    struct Part {
        enum class Kind { literal, field, ordering_key, header, placeholder };
        Kind kind;
        std::string text; // the literal, or the header's name
        Field field = nullptr;
    };
    static Part parse_field(std::string_view name, std::string_view option, std::string_view placeholder);

    std::string text_;
    std::vector<Part> parts_;
};

} // namespace outbox::relay
