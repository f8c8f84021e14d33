#include "relay/api/option_advice.hpp"

#include "base/json_text.hpp"
#include "pg/guard.hpp"
#include "pg/json_options.hpp"
#include "relay/message/options.hpp"
#include "relay/store/parked_table.hpp"

namespace outbox::relay {

namespace {

void warn(const std::string &message, const std::string &hint)
{
    pg::warn(in_database(message), in_database(hint));
}

// Suggests an array for a list in one string, and * for the wildcards of other syntaxes.
void check_list(const Option &option, std::string_view foreign_wildcards)
{
    std::vector<std::string> meant;
    const std::vector<std::string> given = text_list(option);
    for (std::string text : given) {
        std::ranges::replace_if(
            text, [&](char c) { return foreign_wildcards.find(c) != std::string_view::npos; }, '*');
        for (std::size_t begin = 0, end = 0; end != std::string::npos; begin = end + 1) {
            end = text.find_first_of(",|", begin);
            meant.emplace_back(trimmed(std::string_view(text).substr(begin, end - begin)));
        }
    }
    if (meant == given)
        return;
    std::string array;
    for (const std::string &item : meant)
        if (!item.empty())
            append_json_string(array.append(array.empty() ? "" : ", "), item);
    warn("option \"" + option.key + "\" has characters that are matched literally, so it may match nothing",
         "You probably mean \"" + option.key + "\": [" + array + "].");
}

} // namespace

void warn_of_likely_mistakes(const std::string &json, const std::string &exchange_type)
{
    for (const Option &option : pg::options_of_json(json)) {
        if (is_one_of(option.key, {"event_types", "entities", "initiator_types"}))
            check_list(option, "#%");
        else if (option.key == "binding_keys" && is_one_of(exchange_type, {"fanout", "headers"}) &&
                 option.json_type != "null")
            warn("a " + exchange_type + " exchange ignores \"binding_keys\", so the queue receives every event",
                 "Use a relay with \"exchange_type\": \"topic\", or filter with \"event_types\".");
        else if (is_one_of(option.key, {"binding_keys", "watch_queues"}))
            check_list(option, "");
        else if (const std::string type = lowercase(std::string(trimmed(option.text)));
                 option.key == "exchange_type" && !type.empty() && !type.starts_with("x-") &&
                 !is_standard_exchange_type(type))
            warn("exchange type \"" + option.text + "\" is unknown",
                 "Use topic, fanout, direct or headers. The types of plugins start with x-.");
    }
}

} // namespace outbox::relay
