#include "transport/http/address_policy.hpp"

#include "base/option_grammar.hpp"

#include <sstream>

#include <arpa/inet.h>

namespace outbox::transport {

namespace {

std::string normalized(std::string host)
{
    std::erase_if(host, [](char c) { return c == '[' || c == ']'; });
    return relay::lowercase(host.substr(0, host.find_last_not_of('.') + 1));
}

// The last label begins with a letter, so a mistyped address does not pass as a name.
bool is_host_name(const std::string &text)
{
    const std::string name = normalized(text);
    const char initial = name[name.rfind('.') + 1];
    return relay::lowercase(text).find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-_.") == std::string::npos &&
           ("." + name).find("..") == std::string::npos && initial >= 'a' && initial <= 'z';
}

} // namespace

std::optional<AddressPolicy::Address> AddressPolicy::parse_address(const std::string &text)
{
    Address address{};
    const std::string mapped = text.find(':') == std::string::npos ? "0:0:0:0:0:ffff:" + text : text;
    return inet_pton(AF_INET6, mapped.c_str(), address.data()) == 1 ? std::optional(address) : std::nullopt;
}

std::optional<AddressPolicy> AddressPolicy::parse(std::string allowed)
{
    std::ranges::replace(allowed, ',', ' ');
    std::istringstream list(allowed);
    AddressPolicy policy;
    for (std::string item; list >> item;) {
        if (is_host_name(item)) {
            policy.names_.push_back(normalized(item));
            continue;
        }
        const std::size_t slash = item.find('/');
        const std::uint64_t width = item.find(':') == std::string::npos ? 32 : 128;
        const auto address = parse_address(item.substr(0, slash));
        const auto bits = slash == std::string::npos ? width : relay::whole_number_of(item.substr(slash + 1), width);
        if (!address || !bits)
            return std::nullopt;
        policy.networks_.push_back({*address, static_cast<int>(128 - width + *bits)});
    }
    return policy;
}

bool AddressPolicy::contains(const Address &address) const
{
    return std::ranges::any_of(networks_, [&](const Network &network) {
        for (int bit = 0; bit < network.bits; ++bit)
            if (((address[bit / 8] ^ network.address[bit / 8]) & (0x80 >> (bit % 8))) != 0)
                return false;
        return true;
    });
}

bool AddressPolicy::permits(std::string host, const std::string &resolved) const
{
    static const AddressPolicy unicast = *parse("0.0.0.0/0, 2000::/3");
    static const AddressPolicy nat64 = *parse("64:ff9b::/96");
    // IANA's special-purpose registries, multicast, and Azure's host endpoint.
    static const AddressPolicy special = *parse(
        "0.0.0.0/8, 10.0.0.0/8, 100.64.0.0/10, 127.0.0.0/8, 168.63.129.16, 169.254.0.0/16, 172.16.0.0/12, "
        "192.0.0.0/24, "
        "192.0.2.0/24, 192.88.99.0/24, 192.168.0.0/16, 198.18.0.0/15, 198.51.100.0/24, 203.0.113.0/24, 224.0.0.0/3, "
        "2001::/23, 2001:db8::/32, 2002::/16, 3fff::/20");

    host = normalized(std::move(host));
    if (std::ranges::count(names_, host) > 0)
        return true;
    if (!resolved.empty())
        host = resolved;
    auto address = parse_address(("." + host).ends_with(".localhost") ? "127.0.0.1" : host);
    if (!address)
        return host.find(':') == std::string::npos;
    if (nat64.contains(*address))
        std::copy_n(parse_address("0.0.0.0")->begin(), 12, address->begin());
    return contains(*address) || (unicast.contains(*address) && !special.contains(*address));
}

} // namespace outbox::transport
