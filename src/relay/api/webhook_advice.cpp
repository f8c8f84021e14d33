#include "relay/api/webhook_advice.hpp"

#include "log/as_owner.hpp"
#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"
#include "relay/handler/lookup.hpp"
#include "relay/webhook_store/endpoint_table.hpp"

extern "C" {
#include "utils/lsyscache.h"
}

namespace outbox::relay {

namespace {

// OData has real paths such as /$batch, so a dollar sign counts only before the name of an ID or a field.
void warn_of_foreign_placeholders(const std::string &json)
{
    for (const auto &[pattern, found] : pg::select<std::string, std::string>(R"sql(
            SELECT key, found FROM jsonb_each_text(nullif($1::jsonb -> 'requests', 'null')),
                   substring(value FROM '(?i)<[\w.:]+>|%s|%\(\w+\)s|\$\d|(?:\$\(?|(?<=[/=])[[(:@]|%7B)(?:(?:\w*_)?id|\w+_type)\M[])]?') AS found
             WHERE found IS NOT NULL LIMIT 1)sql",
                                                                             {json}))
        pg::warn(std::string("the request for \"")
                     .append(pattern)
                     .append("\" has ")
                     .append(found)
                     .append(", which is sent literally"),
                 "Write a field in braces, such as {entity_id}.");
}

void warn_of_text_in_array(const webhook::Options &options)
{
    if (!options.sends_batches() || options.sends_lines || !options.has_transform())
        return;
    const Oid function = find_transform(options.transform, TransformUse::requests).function;
    if (pg::call([&] { return get_func_rettype(function); }) == TEXTOID)
        pg::warn("the transform returns text, and the body \"batch\" joins its results into a JSON array",
                 "For lines, use \"body\": \"ndjson\". If each result is one JSON value, return json.");
}

// An event type of a rule, in UTF-8.
struct RuleEventType {
    std::string name;
    std::string entity;
    std::string operation;
    int key_columns = 0;
    bool hides_old_key = false; // a change of the key is an ordinary update
    bool has_several_tables = false;
};

struct CopyMistake {
    const char *problem;
    const char *hint;
};

std::optional<CopyMistake> mistake_with(const webhook::Options &options, const RuleEventType &type)
{
    constexpr std::string_view sample_id = "sample-entity-id";
    if (!options.filter.event_types.passes(type.name) || !options.filter.entities.passes(type.entity))
        return std::nullopt;
    const auto route_for = [&](std::string_view event_type) {
        return options.requests.find({.event_type = event_type, .entity_type = type.entity, .entity_id = sample_id},
                                     true);
    };
    const webhook::Route route = route_for(type.name);
    if (type.operation == "truncate") {
        if (options.mirror && !options.requests.empty() && route == route_for(type.name + "-other"))
            return CopyMistake{"have no request of their own, so a TRUNCATE may not empty the copy",
                               "Map this type to the API's request that deletes all documents."};
        return std::nullopt;
    }
    if (options.mirror && type.has_several_tables && type.operation == "insert")
        return CopyMistake{
            "come from several tables, and a mirror takes equal entity IDs for one row",
            "If the IDs can repeat, add a column that tells the tables apart to the rules' \"entity_id\"."};
    if (type.key_columns > 1 && route.target.find(sample_id) != std::string::npos)
        return CopyMistake{"have a composite key, so {entity_id} is a JSON array",
                           "Make sure that the receiver has the event's entity_id as the ID of each document."};
    if (route.method == "DELETE" && !route.has_fields && type.operation == "delete")
        return CopyMistake{"send the same DELETE for every row", "Put {entity_id} into the path."};
    if (options.mirror && type.operation == "update" && type.hides_old_key)
        return CopyMistake{"leave the old document in the copy when a row's key changes",
                           "Give the table's rule an \"entity_id\" that is a unique key, and \"coalesce\": true."};
    return std::nullopt;
}

// Each kind of mistake is named once. The test for a unique key follows is_key() in capture/rule/defaults.cpp.
void warn_of_unsuitable_rules(const webhook::Options &options)
{
    std::set<std::string_view> named;
    for (const auto &[name, entity, operation, key_columns, hides_old_key, has_several_tables] :
         pg::select<std::string, std::string, std::string, int, bool, bool>(R"sql(
            SELECT DISTINCT event_type, entity, operation, jsonb_array_length(jsonb_path_query_array(rule, 'lax $.entity_id[*]')),
                   NOT (rule @> '{"coalesce": true}' OR jsonb_strip_nulls(rule) ?| '{lists, data_query}')
                   AND (rule @> '{"verbs": {"insert": null}}' OR rule @> '{"verbs": {"delete": null}}' OR NOT EXISTS (
                       SELECT FROM pg_index WHERE indrelid = target AND indisunique AND indisvalid AND indimmediate AND indpred IS NULL
                          AND indkey[:indnkeyatts - 1] <@ ARRAY(
                              SELECT attnum FROM pg_attribute WHERE attrelid = target AND attnotnull AND rule -> 'entity_id' ? attname))),
                   count(*) OVER (PARTITION BY event_type, operation) > 1
              FROM outbox.rules, outbox.captured_types_of(target) WHERE rule IS NOT NULL ORDER BY 1)sql"))
        if (const auto mistake = mistake_with(
                options, {pg::utf8(name), pg::utf8(entity), operation, key_columns, hides_old_key, has_several_tables});
            mistake && named.insert(mistake->problem).second)
            pg::warn("events of type \"" + name + "\" " + mistake->problem, mistake->hint);
}

void warn_of_events_before_mirror(const std::string &webhook)
{
    const auto count = pg::select_value<std::int64_t>(R"sql(
        SELECT count(*) FROM outbox.webhook_delivery
         WHERE webhook_id = (SELECT webhook_id FROM outbox.webhook WHERE name = $1) AND effect IS NULL)sql",
                                                      {webhook});
    if (count > 0)
        pg::warn(std::to_string(count) +
                     " pending or dead events are older than the option \"mirror\", and nothing will replace them",
                 "Resending one can bring back an older state. Discarding those that fail loses their changes, so "
                 "backfill their rows afterwards, and repeat their deletes.");
}

} // namespace

void refuse_missing_tenant(const std::string &webhook, const std::string &options)
{
    const webhook::Options parsed = webhook::options_of(options);
    if (!parsed.is_undecided())
        return;
    log::as_owner([&] {
        for (const auto &[table, type, entity] : pg::select<std::string, std::string, std::string>(R"sql(
                SELECT target::text, event_type, entity FROM outbox.rules, outbox.captured_types_of(target)
                 WHERE jsonb_strip_nulls(rule) ?| '{workspace_id, project_id}' AND operation <> 'truncate')sql"))
            if (parsed.filter.event_types.passes(pg::utf8(type)) && parsed.filter.entities.passes(pg::utf8(entity)))
                throw pg::Error(
                    std::string("webhook \"")
                        .append(webhook)
                        .append("\" needs a tenant, because it would get the events of all tenants in table ")
                        .append(table),
                    ERRCODE_INVALID_PARAMETER_VALUE,
                    R"(If it belongs to a customer, give it a "workspace_id" or "project_id". If it is )"
                    R"(your own and may see all tenants, set "critical": true.)");
    });
}

void warn_of_wrong_copy(const std::string &webhook, const std::string &old_options, const std::string &options)
{
    if (pg::select_value<bool>(R"sql(
            SELECT bool_and($1::jsonb -> key IS NOT DISTINCT FROM $2::jsonb -> key)
              FROM unnest('{requests, mirror, body, transform, event_types, entities}'::text[]) AS key)sql",
                               {old_options, options}))
        return;
    const webhook::Options parsed = webhook::options_of(options);
    warn_of_foreign_placeholders(options);
    warn_of_text_in_array(parsed);
    log::as_owner([&] {
        if (parsed.mirror || !parsed.requests.empty())
            warn_of_unsuitable_rules(parsed);
        if (parsed.mirror)
            warn_of_events_before_mirror(webhook);
    });
}

} // namespace outbox::relay
