#include "transport/amqp/tls_connect.hpp"

#include "transport/addresses.hpp"
#include "transport/error.hpp"
#include "transport/waiting_socket.hpp"

#include <new>
#include <optional>

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/time.h>

namespace outbox::transport {
namespace {

using Clock = std::chrono::steady_clock;

// One handshake, as OpenSSL's callbacks see it.
struct Handshake {
    const std::string &host;
    int certificate_error = X509_V_OK;
    std::optional<WaitingSocket> waiting;
};

Handshake *handshake_of(const SSL *ssl)
{
    return static_cast<Handshake *>(SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl)));
}

// Servers that choose by name want the host's: the library announces what it was given, which is an address.
void begin_handshake(const SSL *ssl, int where, int)
{
    Handshake *handshake = handshake_of(ssl);
    if ((where & SSL_CB_HANDSHAKE_START) == 0 || handshake == nullptr)
        return;
    handshake->waiting.emplace(SSL_get_fd(ssl));
    const char *name = is_address(handshake->host) ? nullptr : handshake->host.c_str();
    SSL_set_tlsext_host_name(const_cast<SSL *>(ssl), name);
}

int note_certificate_error(int verified, X509_STORE_CTX *store)
{
    const auto *ssl = static_cast<SSL *>(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()));
    if (Handshake *handshake = handshake_of(ssl); handshake != nullptr && verified == 0)
        handshake->certificate_error = X509_STORE_CTX_get_error(store);
    return verified;
}

// Returns what went wrong; empty: nothing.
std::string attempt(Connection &connection, const Tls &tls, const Endpoint &endpoint, const addrinfo &address,
                    Clock::time_point deadline)
{
    connection.reset(amqp_new_connection());
    amqp_socket_t *socket = connection ? amqp_ssl_socket_new(connection.get()) : nullptr;
    if (socket == nullptr)
        throw std::bad_alloc();
    // What OpenSSL checks in the handshake needs no second look.
    amqp_ssl_socket_set_verify_peer(socket, 0);
    amqp_ssl_socket_set_verify_hostname(socket, 0);

    ERR_clear_error();
    Handshake handshake{.host = endpoint.host, .waiting = {}};
    auto *context = static_cast<SSL_CTX *>(amqp_ssl_socket_get_context(socket));
    configure_tls(context, tls, endpoint.host);
    if (tls.verify != Tls::Verify::off)
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, note_certificate_error);
    SSL_CTX_set_app_data(context, &handshake);
    SSL_CTX_set_info_callback(context, begin_handshake);

    const auto left = time_left(deadline);
    const timeval timeout{left.count() / 1000, left.count() % 1000 * 1000};
    const int status = amqp_socket_open_noblock(socket, numeric(address).c_str(), endpoint.port, &timeout);
    SSL_CTX_set_info_callback(context, nullptr);
    SSL_CTX_set_app_data(context, nullptr);
    if (handshake.certificate_error != X509_V_OK) {
        ERR_clear_error();
        return std::string("its certificate was not accepted: ") +
               X509_verify_cert_error_string(handshake.certificate_error);
    }
    if (status == AMQP_STATUS_OK) {
        tune_socket(amqp_get_sockfd(connection.get()));
        return {};
    }
    if (status == AMQP_STATUS_SSL_CONNECTION_FAILED || status == AMQP_STATUS_SSL_ERROR)
        return "TLS handshake failed: " + tls_problem();
    return status == AMQP_STATUS_TIMEOUT ? "no answer in time" : amqp_error_string2(status);
}

} // namespace

Connection connect_tls(const Tls &tls, const Endpoint &endpoint, Clock::time_point deadline)
{
    const Addresses addresses = resolve(endpoint, deadline);
    std::string problem = "it has no address";
    for (const addrinfo *address = addresses.get(); address != nullptr; address = address->ai_next) {
        Connection connection;
        problem = attempt(connection, tls, endpoint, *address, share_of(*address, deadline));
        if (problem.empty())
            return connection;
    }
    throw Error(Error::Kind::unreachable, "could not connect to broker " + endpoint.host + " port " +
                                              std::to_string(endpoint.port) + " by TLS: " + problem);
}

} // namespace outbox::transport
