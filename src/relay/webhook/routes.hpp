// The option "requests": a method and a path for each event type. Plain C++.
#pragma once

#include "relay/message/event_template.hpp"
#include "relay/message/filter.hpp"

namespace outbox::webhook {

// Where one event goes. The default is a POST to the webhook's URL.
struct Route {
    std::string method = "POST";
    std::string target{};    // the path and query that are added to the URL
    bool has_fields = false; // so it names one resource, and not the endpoint
    bool has_empty_field = false;
    std::string problem{};        // why the event has no valid path; it quotes no value
    std::string delete_pattern{}; // the pattern that has matched, if the method is DELETE

    bool operator==(const Route &) const = default;
};

class Routes {
  public:
    Routes() = default;
    // Throws OptionError.
    explicit Routes(const relay::Option &option);

    bool empty() const { return entries_.empty(); }
    bool uses_headers() const { return any_template(&relay::EventTemplate::uses_headers); }
    bool uses_ordering_key() const { return any_template(&relay::EventTemplate::uses_ordering_key); }
    // Without `wildcards`, only a pattern that is the event's type applies.
    Route find(const log::EventView &event, bool wildcards) const;

  private:
    struct Entry {
        std::string pattern;
        relay::PatternList matcher;
        std::string method;
        std::vector<relay::EventTemplate> segments;
        relay::EventTemplate query;

        Route expand(const log::EventView &event) const;
    };
    static Entry parse(const relay::Option &item);
    bool any_template(bool (relay::EventTemplate::*test)() const) const;

    std::vector<Entry> entries_; // the most specific first
};

} // namespace outbox::webhook
