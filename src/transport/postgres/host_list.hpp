// The options host, hostaddr and port of libpq, which are parallel lists, as one list of addresses. Plain C++.
#pragma once

#include "base/deleter.hpp"

#include <algorithm>
#include <array>
#include <memory>
#include <string>
#include <vector>

#include <netdb.h>

namespace outbox::transport {

struct HostEntry {
    std::string host;
    std::string address; // "": a Unix socket, or a name that is not resolved
    std::string port;
    bool operator==(const HostEntry &) const = default;
};

inline std::vector<std::string> split_at_commas(const std::string &list)
{
    std::vector<std::string> items(1);
    for (const char character : list)
        if (character == ',')
            items.emplace_back();
        else
            items.back() += character;
    return items;
}

// One port applies to all hosts.
inline std::vector<HostEntry> parse_hosts(const HostEntry &lists)
{
    const auto hosts = split_at_commas(lists.host);
    const auto addresses = split_at_commas(lists.address);
    const auto ports = split_at_commas(lists.port);
    const auto item = [](const std::vector<std::string> &items, std::size_t i) {
        return items[std::min(i, items.size() - 1)];
    };
    std::vector<HostEntry> entries;
    for (std::size_t i = 0; i < std::max(hosts.size(), addresses.size()); ++i)
        entries.push_back({item(hosts, i), item(addresses, i), item(ports, i)});
    return entries;
}

inline HostEntry join_hosts(const std::vector<HostEntry> &entries)
{
    HostEntry lists;
    for (const HostEntry &entry : entries) {
        const char *comma = &entry == entries.data() ? "" : ",";
        lists.host += comma + entry.host;
        lists.address += comma + entry.address;
        lists.port += comma + entry.port;
    }
    return lists;
}

// One entry for each address of the host, or the entry itself if it has none. This blocks.
inline std::vector<HostEntry> resolved(const HostEntry &entry)
{
    const addrinfo hints{.ai_socktype = SOCK_STREAM};
    addrinfo *found = nullptr;
    const bool is_name = entry.address.empty() && entry.host.find_first_of("/@") != 0;
    if (!is_name || getaddrinfo(entry.host.c_str(), nullptr, &hints, &found) != 0)
        return {entry};
    const std::unique_ptr<addrinfo, Deleter<freeaddrinfo>> addresses(found);
    std::vector<HostEntry> entries;
    for (const addrinfo *each = found; each != nullptr; each = each->ai_next) {
        std::array<char, NI_MAXHOST> number{};
        if (getnameinfo(each->ai_addr, each->ai_addrlen, number.data(), number.size(), nullptr, 0, NI_NUMERICHOST) == 0)
            entries.push_back({entry.host, number.data(), entry.port});
    }
    return entries;
}

} // namespace outbox::transport
