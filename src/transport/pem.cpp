#include "transport/pem.hpp"

#include "base/deleter.hpp"
#include "base/option_error.hpp"
#include "base/typed_text.hpp"
#include "transport/tls.hpp"

#include <memory>
#include <vector>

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

// Empty if any of them is damaged. The server's own TLS needs the queue of errors to be left empty.
std::vector<Certificate> read_certificates(const std::string &text)
{
    std::vector<Certificate> certificates;
    const auto reader = reader_of(text);
    while (X509 *next = reader ? PEM_read_bio_X509(reader.get(), nullptr, nullptr, empty_passphrase) : nullptr)
        certificates.emplace_back(next);
    if (ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE)
        certificates.clear();
    ERR_clear_error();
    return certificates;
}

// 0 if any of them is damaged.
int count_pem_blocks(const std::string &text)
{
    const auto reader = reader_of(text);
    char *name = nullptr;
    char *header = nullptr;
    unsigned char *data = nullptr;
    int blocks = 0;
    for (long size = 0; reader && PEM_read_bio(reader.get(), &name, &header, &data, &size) == 1; ++blocks) {
        OPENSSL_free(name);
        OPENSSL_free(header);
        OPENSSL_clear_free(data, size);
    }
    const bool is_whole = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
    ERR_clear_error();
    return is_whole ? blocks : 0;
}

std::string pem_hint(const std::string &text, const std::string &first_line)
{
    if (contains_any(text, {"\\n"}))
        return "It has a backslash and an n in place of each line break.";
    if (text.starts_with("LS0tLS1CRUdJT"))
        return "It is the base64 of a PEM file. Decode it first.";
    if (contains_any(text, {"-----BEGIN"}) && !contains_any(text, {"-----END"}))
        return "It is cut off before its line -----END.";
    return hint_with_cause(text, "Give the text of the file, not its path, with its line breaks. It begins with " +
                                     first_line + ".");
}

[[noreturn]] void refuse_pem(const std::string &what, const std::string &text, const std::string &first_line)
{
    ERR_clear_error();
    throw OptionError(what + " is not valid PEM", pem_hint(text, first_line));
}

std::vector<Certificate> require_certificates(const std::string &what, const std::string &text)
{
    std::vector<Certificate> certificates = read_certificates(text);
    if (certificates.empty())
        refuse_pem(what, text, "-----BEGIN CERTIFICATE-----");
    return certificates;
}

} // namespace

std::string tidy_pem(const std::string &text)
{
    std::string tidy;
    for (const char next : text) {
        const bool is_indentation = static_cast<unsigned char>(next) <= ' ' && (tidy.empty() || tidy.ends_with('\n'));
        if (is_indentation || static_cast<unsigned char>(next) > '~' || next == '"' || next == '\'')
            continue;
        if (next == '-' && tidy.ends_with("-----"))
            tidy += '\n';
        tidy += next == '\r' ? '\n' : next;
    }
    return tidy != text && count_pem_blocks(tidy) > count_pem_blocks(text) ? tidy : text;
}

void check_client_certificate(const std::string &chain, const std::string &key)
{
    const std::vector<Certificate> certificates = require_certificates("the client certificate", chain);
    if (key.find("ENCRYPTED") != std::string::npos)
        throw OptionError("the key of the client certificate has a passphrase", "Remove it with openssl pkey.");
    const auto reader = reader_of(key);
    const std::unique_ptr<EVP_PKEY, Deleter<EVP_PKEY_free>> parsed(
        reader ? PEM_read_bio_PrivateKey(reader.get(), nullptr, nullptr, empty_passphrase) : nullptr);
    if (!parsed)
        refuse_pem("the key of the client certificate", key, "-----BEGIN PRIVATE KEY-----");
    const std::unique_ptr<SSL_CTX, Deleter<SSL_CTX_free>> context(SSL_CTX_new(TLS_client_method()));
    if (!context || SSL_CTX_use_certificate(context.get(), certificates.front().get()) != 1)
        throw OptionError("the client certificate cannot be used: " + tls_problem(),
                          "Have one issued with a stronger key and signature.");
    const bool matches = X509_check_private_key(certificates.front().get(), parsed.get()) == 1;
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
    const std::vector<Certificate> certificates = read_certificates(chain);
    std::tm time{};
    if (certificates.empty() || ASN1_TIME_to_tm(X509_get0_notAfter(certificates.front().get()), &time) != 1)
        return std::chrono::sys_seconds::max();
    return std::chrono::sys_seconds(std::chrono::seconds(timegm(&time)));
}

std::chrono::seconds lifetime_of(const std::string &chain)
{
    const std::vector<Certificate> certificates = read_certificates(chain);
    int days = 0;
    int seconds = 0;
    if (!certificates.empty())
        ASN1_TIME_diff(&days, &seconds, X509_get0_notBefore(certificates.front().get()),
                       X509_get0_notAfter(certificates.front().get()));
    return std::chrono::days(days) + std::chrono::seconds(seconds);
}

} // namespace outbox::transport
