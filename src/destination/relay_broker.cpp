#include "destination/relay_broker.hpp"

#include "pg/settings.hpp"
#include "destination/foreign_server.hpp"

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
    } else if (*settings::amqp_url() != '\0') {
        target.url = transport::parse_amqp_url(settings::amqp_url());
        broker.credentials = {.file = settings::credentials_file, .command = settings::credentials_command};
    } else {
        return std::nullopt;
    }
    target.exchange = options.exchange;
    target.exchange_type = options.exchange_type;
    target.declare = options.declare;
    target.heartbeat = std::chrono::seconds(settings::heartbeat);
    target.connect_timeout = std::chrono::milliseconds(settings::connect_timeout);
    target.max_message_size = settings::kilobytes(settings::max_message_size);
    return broker;
}

} // namespace outbox::relay
