#include "inbox/formats.hpp"

#include "base/json_text.hpp"
#include "base/option_grammar.hpp"
#include "inbox/message_text.hpp"
#include "pg/guard.hpp"
#include "pg/settings.hpp"
#include "pg/text_view.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"

#include <map>

extern "C" {
#include "catalog/pg_type_d.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/json.h"
}

namespace outbox::inbox {

namespace {

using pg::Value;

// As coalesce().
Value either(const Value &first, const Value &second)
{
    return first ? first : second;
}

Value unless_empty(const Value &text)
{
    return text == "" ? std::nullopt : text;
}

std::string quoted(const Value &text)
{
    std::string json;
    if (text)
        relay::append_json_string(json, *text);
    return text ? json : "null";
}

// A part of a parsed body, or nothing.
class Json {
  public:
    Json() = default;
    explicit Json(Jsonb *root)
    {
        JsonbToJsonbValue(root, &value_.emplace());
        if (JB_ROOT_IS_SCALAR(root))
            pg::call([&] { JsonbExtractScalar(&root->root, &*value_); });
    }

    bool exists() const { return value_.has_value(); }
    bool is_object() const { return is_container() && JsonContainerIsObject(container()); }
    std::size_t array_size() const { return is_container() && !is_object() ? JsonContainerSize(container()) : 0; }

    Json operator[](std::string_view name) const
    {
        JsonbValue found;
        return Json(!is_object() ? nullptr : pg::call([&] {
            return getKeyJsonValueFromContainer(container(), name.data(), static_cast<int>(name.size()), &found);
        }));
    }

    Json element(std::size_t place) const
    {
        return Json(place >= array_size() ? nullptr : pg::call([&] {
            return getIthJsonbValueFromContainer(container(), place);
        }));
    }

    // As ->> gives it.
    Value text() const
    {
        if (!exists() || value_->type == jbvNull)
            return std::nullopt;
        return value_->type == jbvString ? std::string(value_->val.string.val, value_->val.string.len) : json();
    }

    // As #>> gives it, for a dotted path. Nothing for an empty one.
    Value text_at(const std::string &path) const
    {
        if (path.empty())
            return std::nullopt;
        const std::string local = relay::in_database(path);
        std::vector<Datum> steps;
        for (std::size_t begin = 0, end = 0; end < local.size(); begin = end + 1) {
            end = std::min(local.find('.', begin), local.size());
            steps.push_back(pg::call([&] {
                return PointerGetDatum(cstring_to_text_with_len(&local[begin], static_cast<int>(end - begin)));
            }));
        }
        const auto *found = pg::call([&] {
            bool is_null = false;
            const Datum element =
                jsonb_get_element(as_jsonb(), steps.data(), static_cast<int>(steps.size()), &is_null, true);
            return is_null ? nullptr : PG_DETOAST_DATUM_PACKED(element);
        });
        return found != nullptr ? Value(pg::view_of(found)) : std::nullopt;
    }

    // "null" for nothing.
    std::string json() const
    {
        if (!exists() || value_->type == jbvNull || value_->type == jbvString)
            return quoted(text());
        return pg::call([&] { return JsonbToCString(nullptr, is_container() ? container() : &as_jsonb()->root, 0); });
    }

    // Of an object.
    std::string json_without(std::initializer_list<const char *> names) const
    {
        return Json(pg::call([&] {
                   Datum rest = JsonbPGetDatum(as_jsonb());
                   for (const char *name : names)
                       rest = DirectFunctionCall2(jsonb_delete, rest, CStringGetTextDatum(name));
                   return DatumGetJsonbP(rest);
               }))
            .json();
    }

  private:
    explicit Json(const JsonbValue *value) : value_(value != nullptr ? std::optional(*value) : std::nullopt) {}
    bool is_container() const { return exists() && value_->type == jbvBinary; }
    JsonbContainer *container() const { return value_->val.binary.data; }
    Jsonb *as_jsonb() const { return JsonbValueToJsonb(const_cast<JsonbValue *>(&*value_)); } // server regime

    std::optional<JsonbValue> value_;
};

// The JSON of an object, to which members are added. As in jsonb, a later member replaces an earlier one.
class Members {
  public:
    explicit Members(std::string object = "{}") : json_(std::move(object)) {}

    Members &add(std::string_view name, std::string_view json)
    {
        json_.erase(json_.rfind('}'));
        relay::append_json_string(json_.append(json_.size() > 1 ? "," : ""), name);
        json_.append(":").append(json).append("}");
        return *this;
    }
    std::string take() { return std::move(json_); }

  private:
    std::string json_;
};

// An event in one of the formats, before the inbox's options apply.
struct Draft {
    Members envelope;
    Value event_id, entity_id, event_type, entity_type, initiator_type, workspace_id;
    Value partition_key{};
    Value id_scope{}; // within which its ID is unique
    Json carrier{};   // an element of a relay's batch, which has the headers of its event
};

bool is_envelope(const Json &item)
{
    return item["event_id"].exists() && item["event_type"].exists() && item["payload"].exists();
}

Draft from_envelope(const Json &item, std::string json)
{
    return {Members(std::move(json)),   item["event_id"].text(),    item["entity_id"].text(),
            item["event_type"].text(),  item["entity_type"].text(), item["initiator_type"].text(),
            item["workspace_id"].text()};
}

Draft from_cloud_event(const Json &item)
{
    constexpr std::pair<std::string_view, std::string_view> attributes[] = {{"id", "sequence"},
                                                                            {"event_type", "type"},
                                                                            {"entity_type", "entitytype"},
                                                                            {"entity_id", "subject"},
                                                                            {"workspace_id", "workspaceid"},
                                                                            {"project_id", "projectid"},
                                                                            {"initiator_id", "initiatorid"},
                                                                            {"initiator_type", "initiatortype"},
                                                                            {"schema_version", "schemaversion"},
                                                                            {"transaction_id", "transactionid"},
                                                                            {"created_at", "time"},
                                                                            {"source", "source"}};
    Draft draft{Members(R"({"version":"1.0"})"), item["id"].text(),
                item["subject"].text(),          item["type"].text(),
                item["entitytype"].text(),       item["initiatortype"].text(),
                item["workspaceid"].text(),      item["partitionkey"].text()};
    for (const auto &[field, attribute] : attributes)
        draft.envelope.add(field, item[attribute].json());
    draft.envelope.add("event_id", quoted(draft.event_id))
        .add("payload", item[item["data"].exists() ? "data" : "data_base64"].json());
    // A CloudEvents id is unique only within its source. Ours are unique in every format.
    if (!item["outboxepoch"].exists())
        draft.id_scope = item["source"].text();
    return draft;
}

// In the order of jsonb's keys, in which the first or the last of several spellings counts.
auto sorted_headers(const transport::Incoming &message)
{
    std::map<std::pair<std::size_t, std::string>, std::string> sorted;
    for (const auto &[name, value] : message.headers)
        sorted[{name.size(), name}] = value;
    return sorted;
}

// The structured form of a CloudEvent whose attributes are headers. Nothing for any other message.
std::optional<ParsedBody> from_binary_mode(const transport::Incoming &message, const ParsedBody &body)
{
    if (!header_of(message, "cloudEvents_specversion") && !header_of(message, "cloudEvents:specversion") &&
        !header_of(message, "ce-specversion"))
        return std::nullopt;
    Members event;
    for (const auto &[key, value] : sorted_headers(message))
        for (const std::string_view prefix : {"cloudEvents_", "cloudEvents:", "ce-"})
            if (key.second.starts_with(prefix) && key.first > prefix.size())
                event.add(key.second.substr(prefix.size()), quoted(value));
    return ParsedBody(event.add("data", body.text).take());
}

// The header with exactly this name, or else one in another case.
Value id_in_header(const transport::Incoming &message, const std::string &option)
{
    if (option.empty())
        return std::nullopt;
    const std::string name = relay::in_database(option);
    if (const Value exact = header_of(message, name))
        return unless_empty(exact);
    for (const auto &[key, value] : sorted_headers(message))
        if (relay::lowercase(key.second) == relay::lowercase(name))
            return unless_empty(value);
    return std::nullopt;
}

// Of several, the first in the database's collation.
Value id_in_usual_header(const transport::Incoming &message)
{
    return pg::select_value<Value>(R"sql(
        SELECT (SELECT value FROM jsonb_each_text($1::jsonb) WHERE key ~* '^(x[-_])?(message|event)[-_]?id$' ORDER BY key LIMIT 1))sql",
                                   {headers_json(message)});
}

// In the session's time zone. A larger number is not in seconds.
std::string time_json(std::uint64_t seconds)
{
    constexpr std::uint64_t limit = 100'000'000'000;
    if (seconds == 0 || seconds >= limit)
        return "null";
    return quoted(pg::call([&] {
        const Datum time = DirectFunctionCall1(float8_timestamptz, Float8GetDatum(static_cast<double>(seconds)));
        return JsonEncodeDateTime(nullptr, time, TIMESTAMPTZOID, nullptr);
    }));
}

// Throws the server's error for text that is no such number.
Datum parsed_by(PGFunction input, const std::string &text)
{
    return pg::call([&] { return DirectFunctionCall1(input, CStringGetDatum(text.c_str())); });
}

// What one of our relays sends with an event.
struct Numbers {
    std::optional<std::int64_t> key_hash;
    int depth;
};

Numbers numbers_of(const Value &key_hash, const Value &depth)
{
    return {key_hash ? std::optional(DatumGetInt64(parsed_by(int8in, *key_hash))) : std::nullopt,
            depth ? DatumGetInt32(parsed_by(int4in, *depth)) : 0};
}

// The events of one message.
class Reading {
  public:
    Reading(const transport::Incoming &message, const ParsedBody &body, const InboxOptions &options)
        : message_(message), body_(body), options_(options), root_(body.value),
          header_id_(id_in_header(message, options.id_header)),
          numbers_(numbers_of(header("outbox-key-hash"), header("outbox-depth")))
    {
        // A relay's body "payload" may itself look like an event.
        const Value number = header("outbox-id");
        is_payload_ = number && number != either(root_["sequence"].text(), root_["id"].text());
        const Json first = root_.element(0);
        is_batch_ = !is_payload_ && (is_envelope(first) || first["specversion"].exists());
    }

    std::size_t count() const { return is_batch_ ? root_.array_size() : 1; }
    DecodedEvent event(std::size_t place) const;

  private:
    Value header(std::string_view name) const { return header_of(message_, name); }
    Draft draft_of(const Json &item, std::size_t place, const Value &given_id, const Value &given_key) const;
    Draft from_payload(const Value &given_id, const Value &given_key) const;

    const transport::Incoming &message_;
    const ParsedBody &body_;
    const InboxOptions &options_;
    Json root_;
    Value header_id_;
    Numbers numbers_;
    bool is_payload_ = false;
    bool is_batch_ = false;
};

Draft Reading::from_payload(const Value &given_id, const Value &given_key) const
{
    Draft draft{Members(R"({"version":"1.0","transaction_id":null})"),
                either(given_id, either(unless_empty(message_.message_id), root_["event_id"].text())),
                either(header("entity-id"), given_key),
                either(unless_empty(message_.type), either(root_["event_type"].text(), message_.routing_key)),
                header("entity-type"),
                header("initiator-type"),
                header("workspace-id")};
    if (!draft.event_id)
        draft.event_id = id_in_usual_header(message_);
    const std::pair<std::string_view, Value> fields[] = {{"id", header("outbox-id")},
                                                         {"event_id", draft.event_id},
                                                         {"event_type", draft.event_type},
                                                         {"entity_type", draft.entity_type},
                                                         {"entity_id", draft.entity_id},
                                                         {"workspace_id", draft.workspace_id},
                                                         {"project_id", header("project-id")},
                                                         {"initiator_id", header("initiator-id")},
                                                         {"initiator_type", draft.initiator_type},
                                                         {"schema_version", header("schema-version")}};
    for (const auto &[name, value] : fields)
        draft.envelope.add(name, quoted(value));
    draft.envelope.add("created_at", time_json(message_.timestamp)).add("payload", body_.text);
    return draft;
}

// The envelope is parsed again for the handler, so a whole body goes into it as it came.
Draft Reading::draft_of(const Json &item, std::size_t place, const Value &given_id, const Value &given_key) const
{
    if (!is_payload_ && is_envelope(item) && header("outbox-batch")) {
        Draft draft = from_envelope(item, item.json_without({"key_hash", "headers"}));
        draft.carrier = item;
        return draft;
    }
    if (!is_payload_ && is_envelope(item))
        return from_envelope(item, is_batch_ ? item.json() : body_.text);
    if (!is_payload_ && item["specversion"].exists())
        return from_cloud_event(item);
    if (is_batch_)
        refuse_message("element " + std::to_string(place) + " of the batch is not an event");
    return from_payload(given_id, given_key);
}

DecodedEvent Reading::event(std::size_t place) const
{
    constexpr std::size_t longest_id = 1000;
    const Json item = is_batch_ ? root_.element(place) : root_;
    // An ID that the options name beats that of any format. The events of a batch share the header.
    const Value shared_id = header_id_ && is_batch_ ? *header_id_ + "/" + std::to_string(place) : header_id_;
    const Value given_id = either(unless_empty(item.text_at(options_.id_path)), shared_id);
    const Value given_key = item.text_at(options_.key_path);
    Draft draft = draft_of(item, place, given_id, given_key);
    const bool is_carried = draft.carrier.exists();
    const Json carried = draft.carrier["headers"];
    const Numbers numbers =
        is_carried ? numbers_of(draft.carrier["key_hash"].text(), carried["outbox-depth"].text()) : numbers_;
    if (!unless_empty(draft.event_id)) {
        if (!given_id)
            refuse_message(
                R"(message has no ID: set its message_id property, or the inbox option "id_path" or "id_header")");
        draft.envelope.add("event_id", quoted(given_id));
    }

    if (header("outbox-late") == "true")
        draft.envelope.add("late", "true");
    if (options_.include_headers)
        draft.envelope.add("headers", !is_carried ? headers_json(message_) : carried.text() ? carried.json() : "{}");
    const Value sent_id = is_carried ? carried["outbox-message-id"].text() : header("outbox-message-id");
    const std::string id = either(unless_empty(sent_id), either(given_id, draft.event_id)).value();
    const Value named_key = either(given_key, draft.partition_key);
    DecodedEvent event{draft.id_scope ? *draft.id_scope + " " + id : id,
                       draft.envelope.take(),
                       draft.event_type,
                       draft.entity_type,
                       draft.initiator_type,
                       draft.workspace_id,
                       either(named_key, draft.entity_id)};
    event.key_hash = named_key ? std::nullopt : numbers.key_hash;
    event.depth = numbers.depth;
    if (event.id.size() > longest_id)
        refuse_message("message ID is longer than " + std::to_string(longest_id) + " bytes");
    return event;
}

} // namespace

ParsedBody::ParsedBody(std::string json) : text(std::move(json)), value(DatumGetJsonbP(parsed_by(jsonb_in, text))) {}

Value header_of(const transport::Incoming &message, std::string_view name)
{
    const auto found = std::find_if(message.headers.rbegin(), message.headers.rend(),
                                    [&](const auto &header) { return header.first == name; });
    return found != message.headers.rend() ? Value(found->second) : std::nullopt;
}

std::string headers_json(const transport::Incoming &message)
{
    Members headers;
    for (const auto &[name, value] : message.headers)
        headers.add(name, quoted(value));
    return headers.take();
}

std::vector<DecodedEvent> events_of(const transport::Incoming &message, const ParsedBody &body,
                                    const InboxOptions &options)
{
    const std::optional<ParsedBody> structured = from_binary_mode(message, body);
    const Reading reading(message, structured ? *structured : body, options);
    // Each event of a batch may get a copy of the message's headers.
    const std::size_t limit = 4 * pg::settings::kilobytes(pg::settings::max_message_size) + 1'000'000;
    std::size_t size = 0;
    std::vector<DecodedEvent> events;
    for (std::size_t place = 0; place < reading.count(); ++place) {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        size += events.emplace_back(reading.event(place)).envelope.size();
        if (size > limit)
            refuse_message("events of the message exceed four times outbox_relay.max_message_size");
    }
    return events;
}

} // namespace outbox::inbox
