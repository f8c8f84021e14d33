#include "relay/broker/server_options.hpp"

#include <gtest/gtest.h>

#include <string>
#include <utility>
#include <vector>

namespace outbox::relay {
namespace {

using Texts = std::vector<std::pair<const char *, const char *>>;

std::vector<Option> options(const Texts &texts)
{
    std::vector<Option> made;
    for (const auto &[name, text] : texts)
        made.push_back({name, "string", text, {}});
    return made;
}

template <typename Parse>
OptionError error_of(Parse &&parse)
{
    try {
        parse();
    } catch (const OptionError &error) {
        return error;
    }
    ADD_FAILURE() << "accepted";
    return {"", ""};
}

OptionError server_error(const Texts &texts)
{
    return error_of([&] { parse_server_options(options(texts), {}); });
}

OptionError mapping_error(const Texts &texts)
{
    return error_of([&] { parse_mapping_options(options(texts)); });
}

TEST(ServerOptionsTest, AHostIsEnough)
{
    const ServerOptions server = parse_server_options(options({{"host", "mq"}}), {});
    EXPECT_EQ(server.url, (transport::AmqpUrl{.endpoints = {{"mq", 5672}}}));
}

TEST(ServerOptionsTest, AnSqsEndpointFollowsFromItsRegionOrUrl)
{
    const auto located = [](Texts texts) {
        texts.emplace_back("protocol", "sqs");
        ServerOptions server = parse_server_options(options(texts), {});
        return server.url.endpoints.at(0).text() + " " + server.protocol_options["endpoint"] + " " +
               server.protocol_options["account"];
    };
    EXPECT_EQ(located({{"region", "eu-west-1"}}),
              "sqs.eu-west-1.amazonaws.com:443 https://sqs.eu-west-1.amazonaws.com ");
    EXPECT_EQ(located({{"region", "cn-north-1"}}),
              "sqs.cn-north-1.amazonaws.com.cn:443 https://sqs.cn-north-1.amazonaws.com.cn ");
    EXPECT_EQ(located({{"region", "eusc-de-east-1"}}),
              "sqs.eusc-de-east-1.amazonaws.eu:443 https://sqs.eusc-de-east-1.amazonaws.eu ");
    EXPECT_EQ(located({{"region", "us-isob-east-1"}}),
              "sqs.us-isob-east-1.sc2s.sgov.gov:443 https://sqs.us-isob-east-1.sc2s.sgov.gov ");
    EXPECT_EQ(located({{"region", "a"}, {"endpoint", "http://[::1]:9324/000000000001/"}}),
              "[::1]:9324 http://[::1]:9324 000000000001");
}

TEST(ServerOptionsTest, InvalidSqsOptionsAreRefused)
{
    EXPECT_STREQ(server_error({{"protocol", "sqs"}}).what(), "option \"region\" is required");
    server_error({{"protocol", "sqs"}, {"region", "eu-west-1.example/"}});
    EXPECT_EQ(server_error({{"protocol", "sqs"}, {"region", "a"}, {"host", "a"}}).hint(),
              "Options of protocol sqs: protocol, endpoint, region, tls_ca_file.");
    for (const char *url : {"", "sqs", "ftp://a", "https://", "https:///1", "https://a,b", "https://a:port",
                            "https://user:secret@a", "https://a?b", "https://a/123456789012/queue"})
        EXPECT_STREQ(server_error({{"protocol", "sqs"}, {"region", "a"}, {"endpoint", url}}).what(),
                     "invalid value for option \"endpoint\"")
            << url;
    mapping_error({{"credentials_file", "/keys"}, {"user", "a"}});
    mapping_error({{"credentials_file", ""}});
}

TEST(ServerOptionsTest, HostsMayHavePortsOfTheirOwn)
{
    using Endpoints = std::vector<transport::Endpoint>;
    const auto endpoints = [](const Texts &texts) { return parse_server_options(options(texts), {}).url.endpoints; };
    EXPECT_EQ(endpoints({{"host", "a,b:1,[::1]"}}), (Endpoints{{"a", 5672}, {"b", 1}, {"::1", 5672}}));
    EXPECT_EQ(endpoints({{"host", "a,b:1"}, {"port", "7"}}), (Endpoints{{"a", 7}, {"b", 1}}));
    EXPECT_EQ(endpoints({{"host", "a"}, {"tls", "on"}}), (Endpoints{{"a", 5671}}));
}

TEST(ServerOptionsTest, WhatTheServerDoesNotSayOfTlsIsAsTheSettingsHaveIt)
{
    using transport::Tls;
    const Tls settings{Tls::Verify::ca, "/ca", "/cert", "/key"};
    const ServerOptions as_set = parse_server_options(options({{"host", "a"}, {"tls", "on"}}), settings);
    EXPECT_TRUE(as_set.url.tls);
    EXPECT_EQ(as_set.tls, settings);
    const ServerOptions own = parse_server_options(options({{"host", "a"},
                                                            {"tls", "on"},
                                                            {"tls_verify", "full"},
                                                            {"tls_ca_file", "/other"},
                                                            {"tls_cert_file", ""},
                                                            {"tls_key_file", ""}}),
                                                   settings);
    EXPECT_EQ(own.tls, (Tls{Tls::Verify::full, "/other", "", ""}));
}

TEST(ServerOptionsTest, WhatCannotWorkIsRefusedWithAHint)
{
    struct Case {
        Texts texts;
        std::string message;
        std::string hint;
    };
    const Case cases[] = {
        {{}, "option \"host\" is required", "host 'mq1,mq2'"},
        {{{"host", "a,,b"}}, "invalid value for option \"host\": \"a,,b\"", "mq2:5673"},
        {{{"host", "a:x"}}, "invalid value for option \"host\": \"a:x\"", "mq2:5673"},
        {{{"host", "a"}, {"port", "0"}}, "invalid value for option \"port\": 0", "Use a whole number from 1 to 65535."},
        {{{"host", "a"}, {"tls", "maybe"}}, "invalid value for option \"tls\": \"maybe\"", "true or false"},
        {{{"host", "a"}, {"tls", "on"}, {"tls_verify", "peer"}},
         "invalid value for option \"tls_verify\": \"peer\"",
         "Use full, ca or off."},
        {{{"host", "a"}, {"tls_ca_file", "/ca"}}, "option \"tls_ca_file\" requires TLS", "tls 'on'"},
        {{{"url", "redis://a"}}, "unknown option \"url\"", "Instead of a URL"},
        {{{"hostname", "a"}},
         "unknown option \"hostname\"",
         "Options of protocol amqp: host, port, protocol, tls, tls_ca_file, tls_cert_file, tls_key_file, tls_verify, "
         "vhost."},
    };
    for (const Case &each : cases) {
        const OptionError error = server_error(each.texts);
        EXPECT_EQ(error.what(), each.message);
        EXPECT_NE(error.hint().find(each.hint), std::string::npos) << error.hint();
    }
}

TEST(ServerOptionsTest, AMappingHasAUserAndAPasswordAndNoErrorQuotesThem)
{
    const Credentials read = parse_mapping_options(options({{"user", "relay"}, {"password", "s3cret: %"}}));
    EXPECT_EQ(read.user, "relay");
    EXPECT_EQ(read.password, "s3cret: %");
    for (const Texts &texts :
         std::vector<Texts>{{{"password", "s3cret"}}, {{"user", "s3cret"}}, {{"user", ""}, {"password", "s3cret"}}})
        EXPECT_STREQ(mapping_error(texts).what(), "options \"user\" and \"password\" are required");
    const OptionError unknown = mapping_error({{"user", "relay"}, {"pass", "s3cret"}});
    EXPECT_STREQ(unknown.what(), "unknown option \"pass\"");
    EXPECT_EQ(unknown.hint(), "Known options: credentials_command, credentials_file, password, session_token, user.");
}

} // namespace
} // namespace outbox::relay
