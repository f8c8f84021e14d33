#include "relay/webhook/signature.hpp"

#include "log/derived_uuid.hpp"
#include "log/uuid_text.hpp"

#include <array>
#include <stdexcept>

#include <openssl/evp.h>
#include <openssl/hmac.h>

namespace outbox::webhook {

namespace {

using Digest = std::array<unsigned char, 32>;

Digest hmac_sha256(std::string_view key, std::string_view content)
{
    Digest digest{};
    if (HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
             reinterpret_cast<const unsigned char *>(content.data()), content.size(), digest.data(),
             nullptr) == nullptr)
        throw std::runtime_error("could not sign a webhook request");
    return digest;
}

std::string base64(const Digest &digest)
{
    std::array<unsigned char, 45> text{};
    EVP_EncodeBlock(text.data(), digest.data(), std::tuple_size_v<Digest>);
    return reinterpret_cast<const char *>(text.data());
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

std::string sign(std::string_view key, std::string_view id, std::string_view timestamp, std::string_view body)
{
    std::string content;
    content.reserve(id.size() + timestamp.size() + body.size() + 2);
    content.append(id).append(".").append(timestamp).append(".").append(body);
    return "v1," + base64(hmac_sha256(key, content));
}

std::string sign_body(const SignatureHeader &header, std::string_view secret, std::string_view body)
{
    const Digest digest = hmac_sha256(secret, body);
    return header.prefix + (header.encoding == SignatureHeader::Encoding::hex ? hex(digest) : base64(digest));
}

std::string derived_message_id(std::string_view event_id, std::size_t part)
{
    Digest digest = hmac_sha256(event_id, std::to_string(part));
    log::make_uuid_version_8(digest);
    std::string id(log::uuid_text_size, '\0');
    log::write_uuid_text(id.data(), digest.data());
    return id;
}

} // namespace outbox::webhook
