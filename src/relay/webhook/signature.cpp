#include "relay/webhook/signature.hpp"

#include "base/deleter.hpp"
#include "log/derived_uuid.hpp"
#include "log/uuid_text.hpp"

#include <algorithm>
#include <array>
#include <memory>
#include <stdexcept>

#include <openssl/evp.h>
#include <openssl/hmac.h>

namespace outbox::webhook {

namespace {

using Digest = std::array<unsigned char, 32>;

using Parts = std::initializer_list<std::string_view>;

const unsigned char *bytes_of(std::string_view text)
{
    return reinterpret_cast<const unsigned char *>(text.empty() ? "" : text.data()); // null means the previous key
}

#if OPENSSL_VERSION_NUMBER >= 0x30000000
// Null on failure.
EVP_MAC_CTX *make_hmac_context()
{
    const std::unique_ptr<EVP_MAC, Deleter<EVP_MAC_free>> hmac(EVP_MAC_fetch(nullptr, "HMAC", nullptr));
    std::unique_ptr<EVP_MAC_CTX, Deleter<EVP_MAC_CTX_free>> context(hmac ? EVP_MAC_CTX_new(hmac.get()) : nullptr);
    const std::array parameters{OSSL_PARAM_construct_utf8_string("digest", const_cast<char *>("SHA256"), 0),
                                OSSL_PARAM_construct_end()};
    return context && EVP_MAC_CTX_set_params(context.get(), parameters.data()) == 1 ? context.release() : nullptr;
}

// The process keeps one context, because OpenSSL 3 takes longer to look up the algorithms than to sign a request.
bool compute_hmac(std::string_view key, Parts parts, Digest &digest)
{
    static EVP_MAC_CTX *context = nullptr;
    if (context == nullptr)
        context = make_hmac_context();
    const auto add = [](std::string_view part) { return EVP_MAC_update(context, bytes_of(part), part.size()) == 1; };
    std::size_t size = 0;
    return context != nullptr && EVP_MAC_init(context, bytes_of(key), key.size(), nullptr) == 1 &&
           std::ranges::all_of(parts, add) && EVP_MAC_final(context, digest.data(), &size, digest.size()) == 1;
}
#else
bool compute_hmac(std::string_view key, Parts parts, Digest &digest)
{
    std::string content;
    for (const std::string_view part : parts)
        content += part;
    return HMAC(EVP_sha256(), bytes_of(key), static_cast<int>(key.size()), bytes_of(content), content.size(),
                digest.data(), nullptr) != nullptr;
}
#endif

Digest hmac_sha256(std::string_view key, Parts parts)
{
    Digest digest{};
    if (!compute_hmac(key, parts, digest))
        throw std::runtime_error("could not sign a webhook request");
    return digest;
}

std::string base64_of(const Digest &digest)
{
    return base64({reinterpret_cast<const char *>(digest.data()), digest.size()});
}

std::string hex(const Digest &digest)
{
    constexpr std::string_view digits = "0123456789abcdef";
    std::string text;
    for (const unsigned char byte : digest)
        text += {digits[byte / 16], digits[byte % 16]};
    return text;
}

} // namespace

std::string base64(std::string_view bytes)
{
    std::string text((bytes.size() + 2) / 3 * 4, '\0'); // OpenSSL also writes the terminator
    EVP_EncodeBlock(reinterpret_cast<unsigned char *>(text.data()), bytes_of(bytes), static_cast<int>(bytes.size()));
    return text;
}

std::string sign(std::string_view key, std::string_view id, std::string_view timestamp, std::string_view body)
{
    return "v1," + base64_of(hmac_sha256(key, {id, ".", timestamp, ".", body}));
}

std::string sign_body(const SignatureHeader &header, std::string_view secret, std::string_view body)
{
    const Digest digest = hmac_sha256(secret, {body});
    return header.prefix + (header.encoding == SignatureHeader::Encoding::hex ? hex(digest) : base64_of(digest));
}

std::string derived_message_id(std::string_view event_id, std::size_t part)
{
    Digest digest = hmac_sha256(event_id, {std::to_string(part)});
    log::make_uuid_version_8(digest);
    std::string id(log::uuid_text_size, '\0');
    log::write_uuid_text(id.data(), digest.data());
    return id;
}

} // namespace outbox::webhook
