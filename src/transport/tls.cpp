#include "transport/tls.hpp"

#include "base/file_kind.hpp"
#include "transport/error.hpp"

#include <ratio>
#include <system_error>

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/stat.h>

namespace outbox::transport {
namespace {

// OpenSSL would ask on the terminal.
int no_passphrase(char *, int, int, void *)
{
    return 0;
}

// load: returns 1 if the library took the file.
template <typename Load>
void load_file(const char *what, const std::string &file, Load load)
{
    const bool hangs = reading_may_hang(file);
    if (!hangs && load(file.c_str()) == 1)
        return;
    throw Error(Error::Kind::unreachable, std::string("could not load the TLS ") + what + " \"" + file +
                                              "\": " + (hangs ? "it is a pipe or a device" : tls_problem()));
}

void set_identity(SSL_CTX *context, const Tls &tls)
{
    if (tls.cert_file.empty())
        return;
    SSL_CTX_set_default_passwd_cb(context, no_passphrase);
    load_file("certificate file", tls.cert_file,
              [&](const char *file) { return SSL_CTX_use_certificate_chain_file(context, file); });
    load_file("key file", tls.key_file.empty() ? tls.cert_file : tls.key_file,
              [&](const char *file) { return SSL_CTX_use_PrivateKey_file(context, file, SSL_FILETYPE_PEM); });
}

void set_verification(SSL_CTX *context, const Tls &tls, const std::string &host)
{
    if (tls.verify == Tls::Verify::off) {
        SSL_CTX_set_verify(context, SSL_VERIFY_NONE, nullptr);
        return;
    }
    if (!tls.ca_file.empty())
        load_file("CA file", tls.ca_file,
                  [&](const char *file) { return SSL_CTX_load_verify_locations(context, file, nullptr); });
    else if (SSL_CTX_set_default_verify_paths(context) != 1)
        throw Error(Error::Kind::unreachable, "could not load the system's certificate authorities: " + tls_problem());
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, nullptr);
    if (tls.verify != Tls::Verify::full)
        return;
    X509_VERIFY_PARAM *wanted = SSL_CTX_get0_param(context);
    const int set = is_address(host) ? X509_VERIFY_PARAM_set1_ip_asc(wanted, host.c_str())
                                     : X509_VERIFY_PARAM_set1_host(wanted, host.c_str(), host.size());
    if (set != 1)
        throw std::bad_alloc();
}

} // namespace

void configure_tls(SSL_CTX *context, const Tls &tls, const std::string &host)
{
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION);
    set_identity(context, tls);
    set_verification(context, tls, host);
}

std::int64_t ca_file_stamp(const std::string &ca_file)
{
    // Unlike the time of modification, this one also changes if an older file is moved into place.
    struct stat file {};
    stat(ca_file.empty() ? X509_get_default_cert_file() : ca_file.c_str(), &file);
    return file.st_ctim.tv_sec * std::nano::den + file.st_ctim.tv_nsec;
}

bool is_address(const std::string &host)
{
    in6_addr address{};
    return inet_pton(AF_INET, host.c_str(), &address) == 1 || inet_pton(AF_INET6, host.c_str(), &address) == 1;
}

std::string tls_problem()
{
    // A failed system call is the first error, and the later ones only say "system lib".
    if (const unsigned long first = ERR_peek_error(); ERR_GET_LIB(first) == ERR_LIB_SYS) {
        ERR_clear_error();
        return std::generic_category().message(ERR_GET_REASON(first));
    }
    const unsigned long code = ERR_peek_last_error();
    const char *reason = ERR_reason_error_string(code);
    ERR_clear_error();
    if (reason != nullptr)
        return reason;
    return code != 0 ? "OpenSSL error " + std::to_string(code) : "the broker hung up";
}

std::string client_certificate_hint(const Tls &tls)
{
    return tls.cert_file.empty() ? " (no client certificate is set)" : "";
}

} // namespace outbox::transport
