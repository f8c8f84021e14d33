// Which events a relay publishes: a filter by event type, by entity type and by the type of the initiator. Plain C++.
//
// Each of the three is a list of patterns, in which * stands for any text and ? for one character; one that begins with
// ! excludes. An event passes a list if a pattern of it matches, or if it has none but excluding ones, and no excluding
// one matches. It must pass all three.
#pragma once

#include "base/option_grammar.hpp"
#include "log/event.hpp"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::relay {

class PatternList {
  public:
    PatternList() = default;
    // Throws OptionError for one that is empty, or nothing but "!". `option` is its name, for the message.
    PatternList(const std::string &option, const std::vector<std::string> &patterns);

    // nullopt, an entity type that is null, matches no pattern.
    bool passes(std::optional<std::string_view> text) const;
    bool empty() const { return included_.empty() && excluded_.empty(); }
    bool operator==(const PatternList &) const = default;
    std::size_t hash() const;

  private:
    std::vector<std::string> included_;
    std::vector<std::string> excluded_;
};

struct Filter {
    PatternList event_types;
    PatternList entities;
    PatternList initiator_types;

    bool passes(std::string_view type, std::optional<std::string_view> entity, std::string_view initiator) const
    {
        return event_types.passes(type) && entities.passes(entity) && initiator_types.passes(initiator);
    }
    bool passes(const log::EventView &event) const
    {
        return passes(event.event_type, event.entity_type, event.initiator_type);
    }
    bool empty() const { return event_types.empty() && entities.empty() && initiator_types.empty(); }
    std::size_t hash() const { return (event_types.hash() * 31 + entities.hash()) * 31 + initiator_types.hash(); }
    bool operator==(const Filter &) const = default;
};

// The setter of one list, for options that have a member `filter`.
template <PatternList Filter::*List, typename Options>
void set_filter(Options &options, const Option &option)
{
    options.filter.*List = PatternList(option.key, text_list(option));
}

} // namespace outbox::relay
