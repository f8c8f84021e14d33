#include "jobs/job_options.hpp"

namespace outbox::jobs {

namespace {

using relay::Filter;
using relay::Option;

void for_server(Options &, const Option &) {}

void set_rate(Options &options, const Option &option)
{
    options.max_rate = whole_number(option, "events per second", 1, 10'000'000);
}

constexpr relay::KnownOption<Options> backfill_options[] = {
    {"max_rate", "number", set_rate},
    {"relay", "string", for_server},
    {"webhook", "string", for_server},
    {"where", "string", for_server},
};

constexpr relay::KnownOption<Options> replay_options[] = {
    {"entities", relay::text_or_list, relay::set_filter<&Filter::entities>},
    {"entity_id", "string or number", [](Options &to, const Option &from) { to.entity_id = from.text; }},
    {"event_types", relay::text_or_list, relay::set_filter<&Filter::event_types>},
    {"fresh_ids", "boolean", [](Options &to, const Option &from) { to.fresh_ids = truth(from); }},
    {"from", "string", for_server},
    {"initiator_types", relay::text_or_list, relay::set_filter<&Filter::initiator_types>},
    {"max_rate", "number", set_rate},
    {"project_id", "string or number", [](Options &to, const Option &from) { to.project_id = from.text; }},
    {"to", "string", for_server},
    {"webhook", "string", for_server},
    {"workspace_id", "string or number", [](Options &to, const Option &from) { to.workspace_id = from.text; }},
};

Options parse(const auto &known, const std::vector<Option> &given)
{
    // A value that is missing in the application must not widen the job to all rows or tenants.
    for (const Option &option : given)
        if (option.json_type == "null")
            throw relay::OptionError("option \"" + option.key + "\" must not be null", "Omit it to use its default.");
    Options options;
    relay::set_options(known, given, options);
    return options;
}

} // namespace

bool Options::matches(const log::EventView &event) const
{
    return filter.passes(event) && (!entity_id || entity_id == event.entity_id) &&
           (!workspace_id || workspace_id == event.workspace_id) && (!project_id || project_id == event.project_id);
}

Options parse_backfill_options(const std::vector<Option> &given)
{
    return parse(backfill_options, given);
}

Options parse_replay_options(const std::vector<Option> &given)
{
    return parse(replay_options, given);
}

} // namespace outbox::jobs
