#include "transport/amqp/url_parameters.hpp"

#include "base/option_grammar.hpp"

namespace outbox::transport {

namespace {

using relay::Option;

constexpr std::array<std::string_view, 2> verify_names{"verify_none", "verify_peer"};
constexpr std::array<std::string_view, 3> mechanisms{"external", "plain", "amqplain"};

// Without heartbeats, a lane could not notice a silent broker. So 0 leaves the setting.
void set_heartbeat(AmqpUrl &url, const Option &option)
{
    if (const int seconds = relay::whole_number(option, "seconds", 0, 3600))
        url.parameters.heartbeat = seconds;
}

void check_server_name(AmqpUrl &url, const Option &option)
{
    if (std::ranges::any_of(url.endpoints, [&](const Endpoint &each) { return each.host != option.text; }))
        throw relay::OptionError("", "The server name must be the host of the URL.");
}

constexpr relay::KnownOption<AmqpUrl> known[] = {
    {"auth_mechanism", "string",
     [](AmqpUrl &to, const Option &from) { to.parameters.external_login = relay::choice<int>(from, mechanisms) == 0; }},
    {"cacertfile", "string", [](AmqpUrl &to, const Option &from) { to.parameters.ca_file = from.text; }},
    {"certfile", "string", [](AmqpUrl &to, const Option &from) { to.parameters.cert_file = from.text; }},
    {"connection_timeout", "string",
     [](AmqpUrl &to, const Option &from) {
         to.parameters.connection_timeout = relay::whole_number(from, "milliseconds", 100, 60'000);
     }},
    {"heartbeat", "string", set_heartbeat},
    {"keyfile", "string", [](AmqpUrl &to, const Option &from) { to.parameters.key_file = from.text; }},
    {"server_name_indication", "string", check_server_name},
    {"verify", "string",
     [](AmqpUrl &to, const Option &from) { to.parameters.verify = relay::choice<bool>(from, verify_names); }},
};

} // namespace

void set_url_parameter(AmqpUrl &url, const std::string &name, const std::string &value)
try {
    // These are negotiated, or tune the retries of other clients.
    if (!relay::is_one_of(name, {"channel_max", "channelMax", "frame_max", "frameMax", "locale", "fail_if_no_peer_cert",
                                 "connection_attempts", "retry_delay", "socket_timeout", "blocked_connection_timeout"}))
        relay::set_options(known, {{name, "string", value}}, url);
} catch (const relay::OptionError &error) {
    throw UrlError("invalid query parameter \"" + name + "\" in the broker URL", error.hint());
}

} // namespace outbox::transport
