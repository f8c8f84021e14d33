#include "relay/broker/server_options.hpp"

#include "transport/amqp/amqp_url.hpp"

#include <array>
#include <string>
#include <string_view>

namespace outbox::relay {

namespace {

constexpr std::array<std::string_view, 3> verify_names{"full", "ca", "off"}; // in the order of transport::Tls::Verify

struct Server {
    ServerOptions options;
    std::string hosts;
    int port = 0;           // 0: the protocol's own
    std::string tls_option; // one that was given; empty: none
};

constexpr const char *hint_for_url =
    R"(Instead of a URL, give the options "host" (as host:port), "protocol" and "tls", and a user mapping.)";

bool is_url(const Option &option)
{
    return option.text.find("://") != std::string::npos;
}

void set_host(Server &server, const Option &option)
{
    if (is_url(option)) // it may hold a password
        throw OptionError("option \"host\" must not be a URL", hint_for_url);
    if (option.text.find_first_of("@=") != std::string::npos)
        throw OptionError("option \"host\" must not have a user or settings",
                          "Give host:port, and put the credentials in a user mapping.");
    server.hosts = trimmed(option.text);
    for (std::size_t comma = 0; (comma = server.hosts.find(", ")) != std::string::npos;)
        server.hosts.erase(comma + 1, 1);
    for (std::size_t space = 0; (space = server.hosts.find(" ,")) != std::string::npos;)
        server.hosts.erase(space, 1);
}

void set_port(Server &server, const Option &option)
{
    server.port = whole_number(option, "", 1, 65535);
}

void set_tls(Server &server, const Option &option)
{
    server.options.url.tls = truth(option);
}

void set_tls_ca_file(Server &server, const Option &option)
{
    server.options.tls.ca_file = option.text;
    server.tls_option = option.key;
}

void set_tls_cert_file(Server &server, const Option &option)
{
    server.options.tls.cert_file = option.text;
    server.tls_option = option.key;
}

void set_tls_key_file(Server &server, const Option &option)
{
    server.options.tls.key_file = option.text;
    server.tls_option = option.key;
}

void set_tls_verify(Server &server, const Option &option)
{
    server.options.tls.verify = choice<transport::Tls::Verify>(option, verify_names);
    server.tls_option = option.key;
}

constexpr KnownOption<Server> server_options[] = {
    {"host", "string", set_host},
    {"port", "string", set_port},
    {"protocol", "string", [](Server &, const Option &) {}}, // read before the others
    {"tls", "string", set_tls},
    {"tls_ca_file", "string", set_tls_ca_file},
    {"tls_cert_file", "string", set_tls_cert_file},
    {"tls_key_file", "string", set_tls_key_file},
    {"tls_verify", "string", set_tls_verify},
};

// Kafka's properties may be written with their dots.
void set_server_option(Server &server, const Option &option)
{
    std::string key = option.key;
    std::ranges::replace(key, '.', '_');
    if (key.ends_with("password") || key.ends_with("username") || key == "user")
        throw OptionError("unknown option \"" + option.key + "\"",
                          "Use CREATE USER MAPPING ... OPTIONS (user ..., password ...).");
    const Protocol &protocol = *server.options.protocol;
    std::string known;
    for (const auto &common : server_options) {
        if (protocol.locate != nullptr && common.name != "protocol")
            continue;
        if (common.name == key)
            return common.set(server, option);
        known.append(known.empty() ? "" : ", ").append(common.name);
    }
    for (const ProtocolOption &own : protocol.server_options) {
        if (own.name == key) {
            server.options.protocol_options[key] = own.parse(option);
            return;
        }
        known.append(", ").append(own.name);
    }
    throw OptionError("unknown option \"" + option.key + "\"",
                      is_url(option) && protocol.locate == nullptr
                          ? hint_for_url
                          : "Options of protocol " + std::string(protocol.name) + ": " + known + ".");
}

void set_user(MappingOptions &credentials, const Option &option)
{
    credentials.user = option.text;
}

void set_password(MappingOptions &credentials, const Option &option)
{
    credentials.password = option.text;
}

constexpr KnownOption<MappingOptions> mapping_options[] = {
    {"credentials_command", "string",
     [](MappingOptions &mapping, const Option &option) { mapping.source.command = option.text; }},
    {"credentials_file", "string",
     [](MappingOptions &mapping, const Option &option) { mapping.source.file = option.text; }},
    {"password", "string", set_password},
    {"session_token", "string",
     [](MappingOptions &mapping, const Option &option) { mapping.session_token = option.text; }},
    {"user", "string", set_user},
};

std::vector<transport::Endpoint> endpoints_of(const Server &server)
{
    const int port = server.port != 0         ? server.port
                     : server.options.url.tls ? server.options.protocol->tls_port
                                              : server.options.protocol->port;
    try {
        return transport::parse_endpoints(server.hosts, static_cast<std::uint16_t>(port));
    } catch (const transport::UrlError &) {
        throw OptionError("invalid value for option \"host\": \"" + server.hosts + "\"",
                          "Use a comma-separated list of hosts with optional ports, such as mq1,mq2:5673,[::1].");
    }
}

} // namespace

ServerOptions parse_server_options(const std::vector<Option> &options, const transport::Tls &tls)
{
    const auto protocol = std::ranges::find(options, "protocol", &Option::key);
    Server server{.options = {.url = {}, .tls = tls}};
    // Not in the initializer: if that throws, GCC 12 destroys the nested members twice.
    server.options.protocol = &protocol_named(protocol != options.end() ? protocol->text : "amqp");
    for (const Option &option : options)
        set_server_option(server, option);
    if (const auto vhost = server.options.protocol_options.extract("vhost"))
        server.options.url.vhost = vhost.mapped();
    if (const auto locate = server.options.protocol->locate) {
        server.options.url.endpoints = {locate(server.options.protocol_options)};
        return server.options;
    }
    if (server.hosts.empty())
        throw OptionError("option \"host\" is required", "Specify the broker's hosts, for example host 'mq1,mq2'.");
    if (!server.options.url.tls && !server.tls_option.empty())
        throw OptionError("option \"" + server.tls_option + "\" requires TLS", "Add the option tls 'on'.");
    server.options.url.endpoints = endpoints_of(server);
    return server.options;
}

MappingOptions parse_mapping_options(const std::vector<Option> &options)
{
    MappingOptions credentials;
    set_options(mapping_options, options, credentials);
    if (credentials.source.is_set() && options.size() > 1)
        throw OptionError(R"("credentials_file" or "credentials_command" must be the only option of a user mapping)",
                          "Drop the other options.");
    if (!credentials.source.is_set() && (credentials.user.empty() || credentials.password.empty()))
        throw OptionError("options \"user\" and \"password\" are required",
                          "Specify the broker credentials in the user mapping. For Redis without ACLs, the user is "
                          "'default'. For SQS, give the access key ID and the secret access key.");
    return credentials;
}

} // namespace outbox::relay
