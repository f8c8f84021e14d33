#include "relay/message/header_templates.hpp"

namespace outbox::relay {

bool has_ascii_control(std::string_view text)
{
    return std::ranges::any_of(text, [](unsigned char c) { return c < ' ' || c == 0x7F; });
}

void check_header_name(const std::string &header, const std::string &option)
{
    if (header.empty() ||
        lowercase(header).find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~") != std::string::npos)
        throw OptionError("invalid header name in option \"" + option + "\"", "Use letters, digits and hyphens.");
}

void check_header_bytes(std::size_t bytes, const std::string &option)
{
    constexpr std::size_t max_option_bytes = 8192;
    if (bytes > max_option_bytes)
        throw OptionError("option \"" + option + "\" is too large",
                          "The limit is " + std::to_string(max_option_bytes) + " bytes.");
}

void check_headers(const Option &option)
{
    std::size_t bytes = 0;
    for (const Option &header : option.items) {
        check_header_name(header.key, option.key);
        if (!is_one_of(header.json_type, {"string", "number", "boolean"}) || header.text.empty() ||
            has_ascii_control(header.text))
            throw OptionError("invalid value for header \"" + header.key + "\"",
                              "Use a nonempty string without line breaks or other control characters.");
        bytes += header.key.size() + std::string_view(": ").size() + header.text.size();
    }
    check_header_bytes(bytes, option.key);
}

HeaderTemplates parse_header_templates(const Option &option)
{
    constexpr std::size_t max_templates = 16;
    check_headers(option);
    if (option.items.size() > max_templates)
        throw OptionError("option \"header_templates\" has too many headers",
                          "The limit is " + std::to_string(max_templates) + ".");
    HeaderTemplates templates;
    templates.reserve(option.items.size());
    for (const Option &header : option.items)
        templates.emplace_back(header.key, EventTemplate::parse(header.text, option.key, "delivery_id"));
    return templates;
}

} // namespace outbox::relay
