#include "relay/webhook/header_options.hpp"

#include <set>

namespace outbox::webhook {

using relay::Option;
using relay::OptionError;

namespace {

constexpr std::array<std::string_view, 2> encoding_names{"hex", "base64"};

void refuse_reserved_header(const std::string &header, const std::string &option)
{
    const std::string name = relay::lowercase(header);
    if (name == "content-type" && option == "headers") // a transform need not return JSON
        return;
    if (name.starts_with("webhook-") || name.starts_with("content-") || name.starts_with("proxy-") ||
        relay::is_one_of(
            name, {"connection", "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}))
        throw OptionError("header \"" + header + "\" is reserved", "Remove it from the option \"" + option + "\".");
}

constexpr relay::KnownOption<SignatureHeader> signature_options[] = {
    {"encoding", "string",
     [](SignatureHeader &to, const Option &from) {
         to.encoding = relay::choice<SignatureHeader::Encoding>(from, encoding_names);
     }},
    {"name", "string", [](SignatureHeader &to, const Option &from) { to.name = from.text; }},
    {"prefix", "string", [](SignatureHeader &to, const Option &from) { to.prefix = from.text; }},
};

} // namespace

bool HeaderOptions::sets(std::string_view lowercase_name) const
{
    const auto is_it = [&](const std::string &line) {
        return relay::lowercase(line.substr(0, line.find(':'))) == lowercase_name;
    };
    return std::ranges::any_of(literal, is_it) || is_it(signature.name) ||
           std::ranges::any_of(templates, [&](const auto &header) { return is_it(header.first); });
}

void set_literal_headers(HeaderOptions &headers, const Option &option)
{
    relay::check_headers(option);
    for (const Option &header : option.items) {
        refuse_reserved_header(header.key, option.key);
        headers.literal.push_back(header.key + ": " + header.text);
        headers.sets_content_type |= relay::lowercase(header.key) == "content-type";
    }
}

void set_template_headers(HeaderOptions &headers, const Option &option)
{
    headers.templates = relay::parse_header_templates(option);
    for (const auto &[name, value] : headers.templates)
        refuse_reserved_header(name, option.key);
}

SignatureHeader parse_signature_header(const Option &option)
{
    SignatureHeader header;
    if (option.json_type == "string")
        header.name = option.text;
    for (const Option &item : option.items)
        if (item.json_type != "null")
            relay::set_options(signature_options, {item}, header);
    if (header.name.empty())
        throw OptionError("option \"signature_header\" has no name",
                          "For example: {\"name\": \"X-Hub-Signature-256\", \"prefix\": \"sha256=\"}.");
    relay::check_header_name(header.name, option.key);
    refuse_reserved_header(header.name, option.key);
    relay::check_header_bytes(header.name.size() + header.prefix.size(), option.key);
    if (relay::has_ascii_control(header.prefix))
        throw OptionError("invalid prefix in option \"signature_header\"",
                          "Use a string without line breaks or other control characters.");
    return header;
}

void require_distinct_names(const HeaderOptions &headers)
{
    std::set<std::string> names;
    for (const std::string &line : headers.literal)
        names.insert(relay::lowercase(line.substr(0, line.find(':'))));
    const auto add = [&](const std::string &name) {
        if (!names.insert(relay::lowercase(name)).second)
            throw OptionError("header \"" + name + "\" is set twice",
                              "Set it in only one of \"headers\", \"header_templates\" and \"signature_header\".");
    };
    for (const auto &[name, value] : headers.templates)
        add(name);
    add(headers.signature.name);
}

} // namespace outbox::webhook
