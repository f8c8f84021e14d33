// TLS parameters, and how they apply to an OpenSSL context.
#pragma once

#include <cstdint>
#include <string>

struct ssl_ctx_st;

namespace outbox::transport {

// How TLS is spoken.
struct Tls {
    enum class Verify : std::uint8_t {
        full, // the certificate comes from the CA and carries the name of the host
        ca,   // it comes from the CA
        off,  // any
    };
    Verify verify = Verify::full;
    std::string ca_file;   // PEM; empty: the authorities that the system trusts
    std::string cert_file; // PEM, with its chain; empty: no client certificate
    std::string key_file;  // PEM; empty: it is in cert_file
    bool operator==(const Tls &) const = default;
};

// Throws Error::Kind::unreachable if a file cannot be loaded.
void configure_tls(ssl_ctx_st *context, const Tls &tls, const std::string &host);

// Changes when the CA file does, or the system's if the name is empty. libcurl and librdkafka keep what they have read,
// and an open connection is not verified again, so a worker that finds another value after a reload connects anew.
std::int64_t ca_file_stamp(const std::string &ca_file);

bool is_address(const std::string &host);

// What OpenSSL says of the last call that failed: "tlsv13 alert certificate required". Takes it off its queue.
std::string tls_problem();

// What to append to the error of a connection that the broker closes right after the handshake. That is how TLS 1.3
// refuses a client without a certificate, and the connection's reset can overtake the alert that says so.
std::string client_certificate_hint(const Tls &tls);

} // namespace outbox::transport
