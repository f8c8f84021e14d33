#include "relay/broker/relay_broker.hpp"

#include "pg/settings.hpp"
#include "relay/broker/foreign_server.hpp"

namespace outbox::relay {

namespace settings = pg::settings;

std::optional<RelayBroker> load_broker(const RelayOptions &options)
{
    RelayBroker broker;
    transport::Target &target = broker.target;
    target.tls = {.verify = static_cast<transport::Tls::Verify>(settings::tls_verify),
                  .ca_file = settings::tls_ca_file,
                  .cert_file = settings::tls_cert_file,
                  .key_file = settings::tls_key_file};
    if (!options.server.empty()) {
        ServerOptions server = load_server(options.server, target.tls);
        target.url = std::move(server.url);
        target.tls = std::move(server.tls);
        broker.protocol = server.protocol;
        broker.protocol_options = std::move(server.protocol_options);
        broker.credentials = std::move(server.credentials);
    } else if (*settings::amqp_url() != '\0') {
        target.url = transport::parse_amqp_url(settings::amqp_url());
        broker.credentials = {
            .file = settings::credentials_file, .command = settings::credentials_command, .prefix = "outbox_relay."};
    } else {
        return std::nullopt;
    }
    const transport::UrlParameters &given = target.url.parameters;
    target.tls.ca_file = given.ca_file.value_or(target.tls.ca_file);
    target.tls.cert_file = given.cert_file.value_or(target.tls.cert_file);
    target.tls.key_file = given.key_file.value_or(target.tls.key_file);
    // The error about a missing file would show the key.
    if (target.url.tls && !target.tls.cert_file.empty() &&
        (target.tls.cert_file + target.tls.key_file).find("-----BEGIN") != std::string::npos)
        throw OptionError("tls_cert_file or tls_key_file is PEM text, not a path",
                          "Save the text in a file on the server, and give its path.");
    if (given.verify)
        target.tls.verify = *given.verify ? transport::Tls::Verify::full : transport::Tls::Verify::off;
    if (target.url.tls)
        broker.ca_stamp = transport::ca_file_stamp(target.tls.ca_file);
    if (ProtocolOptions own = broker.protocol_options; own["endpoint"].starts_with("https:")) // of SQS
        broker.ca_stamp = transport::ca_file_stamp(own["tls_ca_file"]);
    target.exchange = options.exchange;
    target.exchange_type = options.exchange_type;
    target.declare = options.declare;
    target.heartbeat = std::chrono::seconds(given.heartbeat.value_or(settings::heartbeat));
    target.connect_timeout = std::chrono::milliseconds(given.connection_timeout.value_or(settings::connect_timeout));
    target.max_message_size = settings::kilobytes(settings::max_message_size);
    return broker;
}

} // namespace outbox::relay
