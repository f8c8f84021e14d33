// The configuration of librdkafka for a target.
#pragma once

#include "transport/module_target.hpp"

#include <algorithm>

namespace outbox::transport {

using KafkaProperties = std::map<std::string, std::string>;

inline KafkaProperties kafka_properties(const ModuleTarget &target)
{
    const auto timeout = target.confirm_timeout.count();
    KafkaProperties properties{
        {"enable.idempotence", "true"},
        {"acks", "all"},
        // A partition accepts any sequence number from a new producer. If a first request failed while a second was in
        // flight, the second would be written, and librdkafka would take that as a confirm of both.
        {"max.in.flight.requests.per.connection", "1"},
        {"partitioner", "murmur2_random"}, // as in the Java client
        {"client.id", "outbox_relay"},
        {"log.queue", "true"},
        {"log.thread.name", "false"},
        // Records still form batches while a request is in flight. A delay would add to the latency of each event, and
        // limit a key to one event per delay under strict ordering.
        {"linger.ms", "0"},
        {"socket.nagle.disable", "true"},
        {"socket.keepalive.enable", "true"},
        {"message.timeout.ms", std::to_string(timeout)},
        {"message.max.bytes", std::to_string(std::min<std::size_t>(target.max_message_size + 65536, 1'000'000'000))},
        // Events of a missing topic are parked soon, and flow soon after it is created.
        {"topic.metadata.propagation.max.ms", std::to_string(std::min<long>(timeout / 4, 5000))},
        {"topic.metadata.refresh.interval.ms", "10000"},
        {"security.protocol", std::string(target.user.empty() ? "" : "sasl_") + (target.tls ? "ssl" : "plaintext")},
    };
    std::string &servers = properties["bootstrap.servers"];
    for (const Endpoint &endpoint : target.endpoints)
        servers.append(servers.empty() ? "" : ",").append(endpoint.text());
    if (!target.user.empty())
        properties.insert(
            {{"sasl.mechanism", "PLAIN"}, {"sasl.username", target.user}, {"sasl.password", target.password}});
    if (const auto &tls = target.tls)
        properties.insert(
            {{"ssl.ca.location", tls->ca_file},
             {"ssl.certificate.location", tls->cert_file},
             {"ssl.key.location", tls->key_file.empty() || tls->cert_file.empty() ? tls->cert_file : tls->key_file},
             {"enable.ssl.certificate.verification", tls->verify == Tls::Verify::off ? "false" : "true"},
             {"ssl.endpoint.identification.algorithm", tls->verify == Tls::Verify::full ? "https" : "none"}});
    for (const auto &[option, value] : target.options) {
        std::string name = option;
        std::ranges::replace(name, '_', '.');
        properties[name] = value;
    }
    std::erase_if(properties, [](const auto &property) { return property.second.empty(); });
    return properties;
}

} // namespace outbox::transport
