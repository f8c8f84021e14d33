#include "relay/webhook/request.hpp"

#include "base/json_text.hpp"
#include "base/percent_encoding.hpp"
#include "relay/webhook/signature.hpp"

namespace outbox::webhook {

namespace {

constexpr std::size_t max_template_value = 2048; // bytes
constexpr std::size_t max_logged_body = 16'384;

// Percent-encodes what is not visible ASCII, so that an event's text can neither inject a header nor be misread.
std::string header_value(std::string_view text)
{
    std::string value;
    for (const unsigned char byte : text)
        if (byte > ' ' && byte <= '~' && byte != '%')
            value += static_cast<char>(byte);
        else
            append_percent_encoded(value, byte);
    return value;
}

std::string header_line(std::string_view name, std::string_view value)
{
    std::string line;
    line.reserve(name.size() + 2 + value.size());
    line.append(name).append(": ").append(value);
    return line;
}

// A header that is no longer a template is left out, because another option may set it now.
void add_expanded_headers(std::vector<std::string> &lines, const HeaderOptions &options, const Delivery &delivery)
{
    std::string line;
    const auto names_line = [&](const auto &header) { return line.starts_with(header.first + ":"); };
    for (const char c : delivery.headers) {
        if (c == delivery_id_mark) {
            line += delivery.content->message_id;
        } else if (c != '\n') {
            line += c;
        } else {
            if (std::ranges::any_of(options.templates, names_line))
                lines.push_back(line);
            line.clear();
        }
    }
}

// Does not split a character.
std::string_view utf8_prefix(std::string_view text, std::size_t size)
{
    while (size > 0 && size < text.size() && (static_cast<unsigned char>(text[size]) & 0xC0U) == 0x80U)
        --size;
    return text.substr(0, size);
}

} // namespace

std::string expand_header_templates(const HeaderOptions &options, const log::EventView &event)
{
    std::string lines;
    for (const auto &[name, value_template] : options.templates)
        if (const std::string value = value_template.expand(event, header_value);
            !value.empty() && value.size() <= max_template_value)
            lines.append(name).append(": ").append(value).append("\n");
    return lines;
}

transport::HttpRequest make_request(const Config &config, const Delivery &delivery, WallTime now)
{
    const Content &content = *delivery.content;
    const std::string timestamp = std::to_string(now.time_since_epoch() / std::chrono::seconds(1));
    std::string signatures = sign(config.key, content.message_id, timestamp, content.body);
    if (now < config.old_key_until)
        signatures.append(" ").append(sign(config.old_key, content.message_id, timestamp, content.body));
    transport::HttpRequest request{config.url,
                                   config.options.headers.literal,
                                   {delivery.content, &content.body},
                                   std::chrono::milliseconds(config.options.timeout)};
    request.headers.reserve(request.headers.size() + config.options.headers.templates.size() + 6);
    add_expanded_headers(request.headers, config.options.headers, delivery);
    if (const SignatureHeader &header = config.options.headers.signature; !header.name.empty())
        request.headers.push_back(header_line(header.name, sign_body(header, config.secret, content.body)));
    if (!config.options.headers.sets_content_type)
        request.headers.push_back(header_line("content-type", content.content_type));
    request.headers.push_back(header_line("webhook-id", content.message_id));
    request.headers.push_back(header_line("webhook-event-type", header_value(content.event_type)));
    request.headers.push_back(header_line("webhook-timestamp", timestamp));
    request.headers.push_back(header_line("webhook-signature", signatures));
    return request;
}

// A signature would let a reader of the log replay the request, or guess a weak secret.
LoggedRequest log_request(const Config &config, const transport::HttpRequest &request)
{
    std::string headers = "{\"content-length\":\"" + std::to_string(request.body->size()) + "\"";
    for (const std::string_view line : request.headers) {
        const std::size_t colon = line.find(':');
        const std::string_view name = line.substr(0, colon);
        const bool shown = relay::is_one_of(name, {"webhook-id", "webhook-event-type", "webhook-timestamp"}) ||
                           (name == "content-type" && !config.options.headers.sets_content_type);
        relay::append_json_member(headers, name, shown ? line.substr(colon + 2, max_template_value) : "[redacted]");
    }
    return {headers + "}", std::string(utf8_prefix(*request.body, max_logged_body))};
}

} // namespace outbox::webhook
