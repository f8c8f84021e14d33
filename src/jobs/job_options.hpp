// The options of outbox.backfill() and outbox.replay(). Plain C++.
#pragma once

#include "base/option_grammar.hpp"
#include "relay/message/filter.hpp"

namespace outbox::jobs {

// Names, times and SQL are only checked for their type: the server interprets them.
struct Options {
    int max_rate = 0; // events per second; 0: no limit
    bool fresh_ids = false;
    relay::Filter filter;
    std::optional<std::string> entity_id;
    std::optional<std::string> workspace_id;
    std::optional<std::string> project_id;

    bool matches(const log::EventView &event) const;
};

// Both throw OptionError.
Options parse_backfill_options(const std::vector<relay::Option> &given);
Options parse_replay_options(const std::vector<relay::Option> &given);

} // namespace outbox::jobs
