// A message as an entry of SendMessageBatch, within the limits of SQS on attributes, characters and size.
#pragma once

#include "base/fnv1a.hpp"
#include "transport/fields.hpp"
#include "transport/sqs/queue_name.hpp"
#include "transport/sqs/text.hpp"

namespace outbox::transport::sqs {

inline constexpr std::size_t max_size = 1 << 20; // of a message, and of a batch

struct Entry {
    std::string json;
    std::string group;    // empty on a standard queue
    std::size_t size = 0; // as SQS counts it: the body, and each attribute's name, type and value
};

// Why SQS would never accept a message.
struct Unfit : std::runtime_error {
    using std::runtime_error::runtime_error;
};

// SQS accepts the characters of XML 1.0. Those that it lacks are control characters and these two, each with its escape
// in JSON.
inline constexpr std::pair<std::string_view, std::string_view> noncharacters[] = {{"\xEF\xBF\xBE", "\\ufffe"},
                                                                                  {"\xEF\xBF\xBF", "\\uffff"}};

inline bool is_allowed_text(std::string_view text)
{
    const auto is_control = [](unsigned char c) { return c < ' ' && c != '\t' && c != '\n' && c != '\r'; };
    const auto is_present = [&](const auto &character) { return text.find(character.first) != std::string_view::npos; };
    return std::ranges::none_of(text, is_control) && std::ranges::none_of(noncharacters, is_present);
}

// JSON has control characters only as escapes, and the other two only within strings. So its value stays the same.
inline std::string with_allowed_characters(std::string json)
{
    for (const auto &[character, escape] : noncharacters)
        replace_all(json, character, escape);
    return json;
}

inline std::string body_of(const Message &message)
{
    if (message.body.empty())
        throw Unfit("its body is empty");
    if (is_allowed_text(message.body))
        return message.body;
    if (!nlohmann::json::accept(message.body)) // the text result of a transform
        throw Unfit("its body has a character that SQS does not accept");
    return with_allowed_characters(message.body);
}

// SQS allows ten attributes, restricts their names, and refuses empty values. So a fixed set of fields gets an
// attribute each, and all other fields share one.
inline std::map<std::string, std::string> attributes_of(const Message &message)
{
    std::map<std::string, std::string> attributes;
    nlohmann::json others = nlohmann::json::object();
    for_each_field(message, [&](std::string_view name, std::string_view value) {
        if (relay::is_one_of(name, {"id", "type", "content-type", "correlation-id", "entity-type", "entity-id",
                                    "workspace-id", "traceparent", "tracestate"}) &&
            !value.empty() && is_allowed_text(value))
            attributes.emplace(name, value);
        else
            others[std::string(name)] = value;
    });
    attributes["outbox-headers"] = with_allowed_characters(others.dump());
    return attributes;
}

// A group or deduplication ID has 1 to 128 visible ASCII characters. Any other text is replaced by its FNV-1a hash,
// which must never change: an upgrade would move a key to another group.
inline std::string fifo_id(std::string_view text)
{
    if (text.size() <= 128 && is_visible_ascii(text))
        return std::string(text);
    return "hash-" + std::to_string(fnv1a(text));
}

// SQS silently drops a message whose ID it has seen in the last five minutes, so only a repetition may have the same. A
// replay, a late resend or another relay's message has the same message_id, but differs in its body or its fields. The
// epoch is left out, because the repetitions after a failover have a new one.
inline std::string deduplication_id(const Message &message)
{
    std::uint64_t hash = fnv1a(message.body);
    for_each_field(message, [&](std::string_view name, std::string_view value) {
        if (name != "outbox-epoch")
            hash = fnv1a(value, fnv1a(name, hash));
    });
    return fifo_id(message.message_id + "-" + std::to_string(hash));
}

// Throws Unfit.
inline Entry make_entry(const Message &message, const std::string &id)
try {
    constexpr std::string_view type = "String";
    std::string body = body_of(message);
    Entry entry{.size = body.size()};
    nlohmann::json json{{"Id", id}, {"MessageBody", std::move(body)}};
    for (const auto &[name, value] : attributes_of(message)) {
        json["MessageAttributes"][name] = {{"DataType", type}, {"StringValue", value}};
        entry.size += name.size() + type.size() + value.size();
    }
    if (entry.size > max_size)
        throw Unfit("its body and attributes have " + std::to_string(entry.size) + " bytes, but SQS accepts " +
                    std::to_string(max_size));
    if (message.routing_key.ends_with(fifo_suffix)) {
        // An event without a key is not ordered, so it gets a group of its own.
        entry.group = fifo_id(message.key.value_or(message.message_id));
        json["MessageGroupId"] = entry.group;
        json["MessageDeduplicationId"] = deduplication_id(message);
    }
    entry.json = json.dump();
    return entry;
} catch (const nlohmann::json::type_error &) {
    throw Unfit("it is not valid UTF-8");
}

} // namespace outbox::transport::sqs
