#include "relay/api/option_advice.hpp"

#include "base/json_text.hpp"
#include "log/as_owner.hpp"
#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "pg/json_options.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

#include <limits>

extern "C" {
#include "utils/varlena.h"
}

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
            end = text.find_first_of(",|;", begin);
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

// Those of the rules, and those that have a registered schema. Empty if there is no rule.
// Finding them takes a query for each rule, so a session does that again only if a row that they come from has changed.
const std::vector<std::string> &known_types()
{
    static pg::Query<pg::Value> select_version(R"sql(
        SELECT md5(string_agg(version, ' ')) FROM (
            SELECT concat(tgrelid::regclass, xmin, ctid) FROM pg_trigger WHERE tgfoid = 'outbox.capture()'::regprocedure
            UNION ALL SELECT concat(xmin, ctid) FROM outbox.schema_history) AS sources (version))sql");
    static pg::Value known_version;
    static std::vector<std::string> types;
    log::as_owner([&] {
        pg::Value version = std::get<0>(select_version().at(0));
        if (version == known_version)
            return;
        std::vector<std::string> found;
        for (const auto &[type] : pg::select<std::string>(R"sql(
                SELECT event_type FROM outbox.rules, outbox.captured_types_of(target)
                 UNION SELECT jsonb_object_keys(event_types) FROM outbox.schema_history WHERE EXISTS (TABLE outbox.rules)
                 ORDER BY 1)sql"))
            found.push_back(pg::utf8(type));
        types = std::move(found);
        known_version = std::move(version);
    });
    return types;
}

// Characters at the end of the type cost nothing if the pattern ends with a wildcard.
int distance(const std::string &pattern, const std::string &type)
{
    const int length = static_cast<int>(pattern.size()) - (pattern.ends_with('*') ? 1 : 0);
    const auto to_start = [&](int size) {
        return varstr_levenshtein(pattern.data(), length, type.data(), size, 1, 1, 1, true);
    };
    const std::size_t last_dot = type.rfind('.');
    const int whole = to_start(static_cast<int>(type.size()));
    return pattern.ends_with('*') && last_dot != std::string::npos
               ? std::min(whole, to_start(static_cast<int>(last_dot) + 1))
               : whole;
}

// The pattern and the result are in the database's encoding, and the types in UTF-8. The first of equals wins.
std::string nearest_type(const std::string &pattern, const std::vector<std::string> &types)
{
    std::string nearest;
    int least = std::numeric_limits<int>::max();
    for (const std::string &type : types) {
        const std::string local = in_database(type);
        if (const int found = pg::call([&] { return distance(pattern, local); }); found < least) {
            least = found;
            nearest = local;
        }
    }
    return nearest;
}

std::vector<std::string> type_patterns(const std::string &json)
{
    std::vector<std::string> patterns;
    for (const Option &option : pg::options_of_json(json)) {
        if (option.key == "event_types" && option.json_type != "null")
            std::ranges::copy(text_list(option), std::back_inserter(patterns));
        else if (option.key == "requests")
            for (const Option &item : option.items)
                if (item.json_type != "null")
                    patterns.push_back(item.key);
    }
    return patterns;
}

} // namespace

void notice_unmatched_types(const std::string &json)
{
    constexpr std::size_t longest_type = 255;
    constexpr int most_notices = 3;
    const std::vector<std::string> patterns = type_patterns(json);
    if (patterns.empty())
        return;
    const std::vector<std::string> &types = known_types();
    int notices = 0;
    for (const std::string &pattern : patterns) {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        if (types.empty() || notices == most_notices || pattern.starts_with('!') || pattern.starts_with("outbox.") ||
            pattern.size() > longest_type)
            continue;
        const PatternList list("event_types", {pattern});
        if (std::ranges::any_of(types, [&](const std::string &type) { return list.passes(type); }))
            continue;
        const std::string shown = in_database(pattern);
        const std::string nearest = nearest_type(shown, types);
        ++notices;
        pg::call([&] {
            ereport(NOTICE, errmsg("no rule makes events that match \"%s\"", shown.c_str()),
                    errhint("The nearest type is \"%s\". Ignore this if the events come from outbox.emit(), an outbox "
                            "table or a later rule.",
                            nearest.c_str()));
        });
    }
}

void warn_of_split_keys(const RelayOptions &options)
{
    constexpr std::array varies_within_a_key{"{event_type}", "{initiator_id}", "{initiator_type}", "{schema_version}"};
    const auto is_used = [&](const char *field) { return options.routing_key.text().find(field) != std::string::npos; };
    if (is_one_of(options.exchange_type, {"x-random", "x-local-random"}) ||
        (is_one_of(options.exchange_type, {"x-consistent-hash", "x-modulus-hash"}) &&
         std::ranges::any_of(varies_within_a_key, is_used)))
        warn("exchange \"" + options.exchange +
                 "\" spreads the events of a row over its queues, so consumers get them out of order",
             "Set \"routing_key\": \"{ordering_key}\", with a consistent-hash exchange.");
}

void warn_of_likely_mistakes(const std::string &json, const std::string &exchange_type)
{
    for (const Option &option : pg::options_of_json(json)) {
        if (is_one_of(option.key, {"event_types", "entities", "initiator_types"}))
            check_list(option, "#%");
        else if (option.key == "binding_keys" && is_one_of(exchange_type, {"fanout", "headers"}) &&
                 option.json_type != "null")
            warn("a " + exchange_type + " exchange ignores \"binding_keys\", so the queue receives every event",
                 "Use a relay with \"exchange_type\": \"topic\", or filter with \"event_types\".");
        else if (option.key == "binding_keys" &&
                 std::ranges::any_of(text_list(option), [](const std::string &key) { return key.starts_with('!'); }))
            warn("a binding key cannot exclude events, so \"!\" is matched literally",
                 "List the wanted keys, or exclude events with the relay option \"event_types\".");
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
