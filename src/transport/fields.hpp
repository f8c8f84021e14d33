// The properties and headers of a message as text fields, for protocols that have nothing else.
#pragma once

#include "base/option_grammar.hpp"
#include "transport/message.hpp"

#include <charconv>

namespace outbox::transport {

using Field = std::pair<std::string_view, std::string_view>;

// An empty one is not sent.
inline std::array<Field, 5> properties_of(const Message &message)
{
    return {{{"id", message.message_id},
             {"type", message.type},
             {"content-type", message.content_type},
             {"app-id", message.app_id},
             {"correlation-id", message.correlation_id}}};
}

// A header of this name would pose as one of our fields.
inline bool is_reserved_field(std::string_view name, const std::array<Field, 5> &properties)
{
    return name.starts_with("ce_") || relay::is_one_of(name, {"key", "body"}) ||
           std::ranges::count(properties, name, &Field::first) > 0;
}

inline std::size_t count_fields(const Message &message)
{
    const auto is_sent = [](const Field &property) { return !property.second.empty(); };
    return static_cast<std::size_t>(std::ranges::count_if(properties_of(message), is_sent)) + message.headers.size();
}

// Calls visit(name, value) with views that last for the call.
template <typename F>
void for_each_field(const Message &message, F &&visit)
{
    const auto properties = properties_of(message);
    for (const auto &[name, value] : properties)
        if (!value.empty())
            visit(name, value);

    std::array<char, 32> digits{};
    const auto as_text = [&]<typename Value>(const Value &value) -> std::string_view {
        if constexpr (std::is_same_v<Value, std::string>)
            return value;
        else if constexpr (std::is_same_v<Value, bool>)
            return value ? "true" : "false";
        else
            return {digits.begin(), std::to_chars(digits.begin(), digits.end(), value).ptr};
    };
    for (const auto &[name, value] : message.headers) {
        const std::string_view text = std::visit(as_text, value);
        if (constexpr std::string_view amqp_prefix = "cloudEvents_"; name.starts_with(amqp_prefix))
            visit(std::string("ce_").append(name, amqp_prefix.size()), text);
        else if (is_reserved_field(name, properties))
            visit("outbox-header-" + name, text);
        else
            visit(name, text);
    }
}

} // namespace outbox::transport
