// Which IP addresses an untrusted URL may reach: public ones, and those of the allowed networks.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace outbox::transport {

class AddressPolicy {
  public:
    // `allowed`: CIDR networks or addresses, separated by commas. nullopt: the list is invalid.
    static std::optional<AddressPolicy> parse(std::string allowed);

    // `host` is an address, or a host of a URL. Names other than localhost pass, so check their addresses too.
    bool permits(std::string host) const;

  private:
    using Address = std::array<std::uint8_t, 16>; // IPv4 is mapped into ::ffff:0:0/96
    struct Network {
        Address address;
        int bits;
    };
    static std::optional<Address> parse_address(const std::string &text);
    bool contains(const Address &address) const;

    std::vector<Network> networks_;
};

} // namespace outbox::transport
