// Which IP addresses an untrusted URL may reach: public ones, those of the allowed networks, and any address of an
// allowed host name.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace outbox::transport {

class AddressPolicy {
  public:
    // `allowed`: CIDR networks, addresses or host names, separated by commas. nullopt: the list is invalid.
    static std::optional<AddressPolicy> parse(std::string allowed);

    // `host` is the host of a URL, and `resolved` one of its addresses. Without that, all names other than
    // localhost pass.
    bool permits(std::string host, const std::string &resolved = {}) const;

  private:
    using Address = std::array<std::uint8_t, 16>; // IPv4 is mapped into ::ffff:0:0/96
    struct Network {
        Address address;
        int bits;
    };
    static std::optional<Address> parse_address(const std::string &text);
    bool contains(const Address &address) const;

    std::vector<Network> networks_;
    std::vector<std::string> names_;
};

} // namespace outbox::transport
