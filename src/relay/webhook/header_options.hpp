// The options of a webhook that add headers to its requests. Errors quote no value, which may be secret. Plain C++.
#pragma once

#include "relay/message/header_templates.hpp"

namespace outbox::webhook {

// In an expanded template, this stands for the delivery's ID, which is not known until a transform has run. Neither a
// template nor an event can supply a control character.
inline constexpr char delivery_id_mark = '\x01';

// The header that carries an HMAC-SHA256 of the body.
struct SignatureHeader {
    enum class Encoding { hex, base64 };
    std::string name; // "": there is none
    std::string prefix;
    Encoding encoding = Encoding::hex;
};

struct HeaderOptions {
    std::vector<std::string> literal; // "name: value"
    bool sets_content_type = false;   // among those
    relay::HeaderTemplates templates;
    SignatureHeader signature;

    bool sets(std::string_view lowercase_name) const;
};

// All throw OptionError.
void set_literal_headers(HeaderOptions &headers, const relay::Option &option);
void set_template_headers(HeaderOptions &headers, const relay::Option &option);
SignatureHeader parse_signature_header(const relay::Option &option);
void require_distinct_names(const HeaderOptions &headers);

} // namespace outbox::webhook
