#include "inbox/inbox_options.hpp"

#include <climits>

namespace outbox::inbox {

namespace {

using relay::Option;

void set_shared(InboxOptions &options, const Option &option)
{
    relay::set_relay_option(options.shared, option);
}

template <std::string InboxOptions::*Name>
void set_name(InboxOptions &options, const Option &option)
{
    relay::check_length(option, option.text);
    options.*Name = option.text;
}

template <std::string InboxOptions::*Path>
void set_path(InboxOptions &options, const Option &option)
{
    const std::string path = option.text.substr(option.text.starts_with("$.") ? 2 : 0);
    if (('.' + path + '.').find("..") != std::string::npos)
        throw relay::OptionError("invalid value for option \"" + option.key + "\": \"" + option.text + "\"",
                                 "Use field names separated by dots, such as order.id.");
    options.*Path = path;
}

constexpr relay::KnownOption<InboxOptions> known_options[] = {
    {"dedup_retention", "number",
     [](InboxOptions &to, const Option &from) { to.dedup_retention = whole_number(from, "seconds", 1, INT_MAX); }},
    {"entities", relay::text_or_list, set_shared},
    {"event_types", relay::text_or_list, set_shared},
    {"handler", "string", set_shared},
    {"handler_timeout", "number", set_shared},
    {"id_header", "string", set_name<&InboxOptions::id_header>},
    {"id_path", "string", set_path<&InboxOptions::id_path>},
    {"include_headers", "boolean", [](InboxOptions &to, const Option &from) { to.include_headers = truth(from); }},
    {"initiator_types", relay::text_or_list, set_shared},
    {"key_path", "string", set_path<&InboxOptions::key_path>},
    {"max_attempts", "number", set_shared},
    {"max_parked", "number", set_shared},
    {"on_dead", "string", set_shared},
    {"queue", "string", set_name<&InboxOptions::queue>},
    {"role", "string", set_shared},
    {"server", "string", set_shared},
};

} // namespace

InboxOptions parse_inbox_options(const std::vector<relay::Option> &options)
{
    InboxOptions parsed;
    relay::set_options(known_options, options, parsed);
    if (parsed.queue.empty() || parsed.shared.handler.function.empty())
        throw relay::OptionError("an inbox needs the options \"queue\" and \"handler\"",
                                 "For example: {\"queue\": \"events\", \"handler\": \"app.on_event\"}.");
    return parsed;
}

} // namespace outbox::inbox
