#include "transport/pem.hpp"

#include "base/deleter.hpp"
#include "base/option_error.hpp"
#include "transport/tls.hpp"

#include <memory>
#include <sstream>

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>

namespace outbox::transport {

using relay::OptionError;

namespace {

using Certificate = std::unique_ptr<X509, Deleter<X509_free>>;

// Without a passphrase, OpenSSL would ask on the terminal.
char empty_passphrase[] = "";

std::unique_ptr<BIO, Deleter<BIO_free>> reader_of(const std::string &text)
{
    ERR_clear_error();
    return std::unique_ptr<BIO, Deleter<BIO_free>>(BIO_new_mem_buf(text.data(), static_cast<int>(text.size())));
}

// Null if there is none, and OpenSSL's queue of errors then has the cause.
Certificate next_certificate(BIO *reader)
{
    return Certificate(reader != nullptr ? PEM_read_bio_X509(reader, nullptr, nullptr, empty_passphrase) : nullptr);
}

// The server's own TLS needs the queue of errors to be left empty.
Certificate first_certificate(const std::string &chain)
{
    Certificate first = next_certificate(reader_of(chain).get());
    ERR_clear_error();
    return first;
}

[[noreturn]] void refuse_pem(const std::string &what)
{
    throw OptionError(what + " is not valid PEM" + (ERR_peek_error() != 0 ? ": " + tls_problem() : ""),
                      "Remove indentation, quotes and blank lines. Give the text of the file, not its path.");
}

// OpenSSL takes a certificate that is indented or quoted for a comment, and skips it. So it must read as many as there
// are, apart from those behind the sign of a comment.
void require_certificates(const std::string &what, const std::string &text)
{
    int expected = 0;
    std::istringstream lines(text);
    for (std::string line; std::getline(lines, line);)
        if (line.find("BEGIN CERTIFICATE-") < line.find_first_of("#/;>"))
            ++expected;
    const auto reader = reader_of(text);
    int read = 0;
    while (next_certificate(reader.get()))
        ++read;
    if (read < std::max(expected, 1) || ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE)
        refuse_pem(what);
    ERR_clear_error();
}

} // namespace

void check_client_certificate(const std::string &chain, const std::string &key)
{
    require_certificates("the client certificate", chain);
    const Certificate certificate = first_certificate(chain);
    if (key.find("ENCRYPTED") != std::string::npos)
        throw OptionError("the key of the client certificate has a passphrase", "Remove it with openssl pkey.");
    const auto reader = reader_of(key);
    const std::unique_ptr<EVP_PKEY, Deleter<EVP_PKEY_free>> parsed(
        reader ? PEM_read_bio_PrivateKey(reader.get(), nullptr, nullptr, empty_passphrase) : nullptr);
    if (!parsed)
        refuse_pem("the key of the client certificate");
    const std::unique_ptr<SSL_CTX, Deleter<SSL_CTX_free>> context(SSL_CTX_new(TLS_client_method()));
    if (!context || SSL_CTX_use_certificate(context.get(), certificate.get()) != 1)
        throw OptionError("the client certificate cannot be used: " + tls_problem(),
                          "Have one issued with a stronger key and signature.");
    const bool matches = X509_check_private_key(certificate.get(), parsed.get()) == 1;
    ERR_clear_error();
    if (!matches)
        throw OptionError("the key does not belong to the client certificate",
                          "In a chain, the client's own certificate must come first.");
}

void check_authorities(const std::string &certificates)
{
    if (certificates.find("PRIVATE KEY") != std::string::npos)
        throw OptionError("option \"ca\" contains a private key", "Give only certificates. This option is not hidden.");
    require_certificates("option \"ca\"", certificates);
}

std::chrono::sys_seconds expiry_of(const std::string &chain)
{
    const Certificate certificate = first_certificate(chain);
    std::tm time{};
    if (!certificate || ASN1_TIME_to_tm(X509_get0_notAfter(certificate.get()), &time) != 1)
        return std::chrono::sys_seconds::max();
    return std::chrono::sys_seconds(std::chrono::seconds(timegm(&time)));
}

std::chrono::seconds lifetime_of(const std::string &chain)
{
    const Certificate certificate = first_certificate(chain);
    int days = 0;
    int seconds = 0;
    if (certificate)
        ASN1_TIME_diff(&days, &seconds, X509_get0_notBefore(certificate.get()), X509_get0_notAfter(certificate.get()));
    return std::chrono::days(days) + std::chrono::seconds(seconds);
}

} // namespace outbox::transport
