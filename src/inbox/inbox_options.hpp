// The options of an inbox. Plain C++.
#pragma once

#include "relay/message/options.hpp"

namespace outbox::inbox {

struct InboxOptions {
    std::string queue;
    std::string id_path; // these two: dotted paths into other producers' JSON
    std::string key_path;
    std::string id_header;
    bool include_headers = false;
    int dedup_retention = 7 * 24 * 3600; // seconds
    relay::RelayOptions shared;          // handler, filters, server and retry limits
    bool operator==(const InboxOptions &) const = default;
};

// Throws OptionError.
InboxOptions parse_inbox_options(const std::vector<relay::Option> &options);

} // namespace outbox::inbox
