#include "relay/webhook/header_options.hpp"

#include <set>

namespace outbox::webhook {

using relay::Option;
using relay::OptionError;

namespace {

constexpr std::size_t max_option_bytes = 8192;
constexpr std::size_t max_templates = 16;
constexpr std::array<std::string_view, 2> encoding_names{"hex", "base64"};

void check_name(const std::string &header, const std::string &option)
{
    const std::string name = relay::lowercase(header);
    if (name.empty() ||
        name.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~") != std::string::npos)
        throw OptionError("invalid header name in option \"" + option + "\"", "Use letters, digits and hyphens.");
    if (name == "content-type" && option == "headers") // a transform need not return JSON
        return;
    if (name.starts_with("webhook-") || name.starts_with("content-") || name.starts_with("proxy-") ||
        relay::is_one_of(
            name, {"connection", "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}))
        throw OptionError("header \"" + header + "\" is reserved", "Remove it from the option \"" + option + "\".");
}

void check_size(std::size_t bytes, const std::string &option)
{
    if (bytes > max_option_bytes)
        throw OptionError("option \"" + option + "\" is too large",
                          "The limit is " + std::to_string(max_option_bytes) + " bytes.");
}

// Of an object that maps names to values.
void check_headers(const Option &option)
{
    std::size_t bytes = 0;
    for (const Option &header : option.items) {
        check_name(header.key, option.key);
        if (!relay::is_one_of(header.json_type, {"string", "number", "boolean"}) || header.text.empty() ||
            has_control_character(header.text))
            throw OptionError("invalid value for header \"" + header.key + "\"",
                              "Use a nonempty string without line breaks or other control characters.");
        bytes += header.key.size() + std::string_view(": ").size() + header.text.size();
    }
    check_size(bytes, option.key);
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

bool has_control_character(std::string_view text)
{
    return std::ranges::any_of(text, [](unsigned char c) { return c < ' ' || c == 0x7F; });
}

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
    check_headers(option);
    for (const Option &header : option.items) {
        headers.literal.push_back(header.key + ": " + header.text);
        headers.sets_content_type |= relay::lowercase(header.key) == "content-type";
    }
}

std::vector<std::pair<std::string, relay::EventTemplate>> parse_header_templates(const Option &option)
{
    check_headers(option);
    if (option.items.size() > max_templates)
        throw OptionError("option \"header_templates\" has too many headers",
                          "The limit is " + std::to_string(max_templates) + ".");
    std::vector<std::pair<std::string, relay::EventTemplate>> templates;
    templates.reserve(option.items.size());
    for (const Option &header : option.items)
        templates.emplace_back(header.key,
                               relay::EventTemplate::parse(header.text, option.key, {"delivery_id", delivery_id_mark}));
    return templates;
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
    check_name(header.name, option.key);
    check_size(header.name.size() + header.prefix.size(), option.key);
    if (has_control_character(header.prefix))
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
