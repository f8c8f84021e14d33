#include "transport/http/address_policy.hpp"

#include <gtest/gtest.h>

namespace outbox::transport {
namespace {

TEST(AddressPolicy, OnlyPublicAddressesPassByDefault)
{
    const AddressPolicy policy = *AddressPolicy::parse("");
    for (const char *host : {"0.0.0.0",
                             "10.255.255.255",
                             "100.64.0.1",
                             "127.1.2.3",
                             "169.254.169.254",
                             "172.16.0.0",
                             "172.31.255.255",
                             "192.168.1.1",
                             "224.0.0.1",
                             "255.255.255.255",
                             "::",
                             "[::1]",
                             "::127.0.0.1",
                             "::ffff:10.0.0.1",
                             "64:ff9b::a00:1",
                             "2002:7f00:1::",
                             "fc00::1",
                             "fe80::1%eth0",
                             "ff02::1",
                             "LocalHost.",
                             "a.localhost"})
        EXPECT_FALSE(policy.permits(host)) << host;
    for (const char *host :
         {"11.0.0.0", "172.15.255.255", "172.32.0.0", "::ffff:11.0.0.1", "64:ff9b::b00:1", "2600::1", "example.com"})
        EXPECT_TRUE(policy.permits(host)) << host;
}

TEST(AddressPolicy, AllowedNetworksEndAtTheirBounds)
{
    const AddressPolicy policy = *AddressPolicy::parse(" 10.1.2.0/23,fd00::/8, 127.0.0.1 ");
    for (const char *host : {"10.1.2.0", "10.1.3.255", "fdff::1", "127.0.0.1", "::ffff:127.0.0.1"})
        EXPECT_TRUE(policy.permits(host)) << host;
    for (const char *host : {"10.1.1.255", "10.1.4.0", "fc00::1", "127.0.0.2", "::1"})
        EXPECT_FALSE(policy.permits(host)) << host;
    for (const char *list : {"10.0.0.0/33", "10.0.0.0/", "10/8", "::/129", "10.0.0", "10.0.0.256", "0x7f000001",
                             "*.internal", "a..b", ".internal", ".", "hooks:80", "http://hooks", "hooks/24"})
        EXPECT_FALSE(AddressPolicy::parse(list)) << list;
}

TEST(AddressPolicy, AnAllowedNameMayHaveAnyAddress)
{
    const AddressPolicy policy = *AddressPolicy::parse("Hooks.Internal, my_service, localhost");
    for (const char *host : {"hooks.internal", "HOOKS.internal.", "my_service", "localhost"})
        EXPECT_TRUE(policy.permits(host) && policy.permits(host, "10.0.0.1")) << host;
    for (const char *host : {"a.hooks.internal", "hooks.internal.example.com", "hooks", "a.localhost", "127.0.0.1"})
        EXPECT_FALSE(policy.permits(host, "127.0.0.1")) << host;
}

} // namespace
} // namespace outbox::transport
