#include "relay/webhook/router.hpp"

#include "base/deleter.hpp"
#include "base/json_reader.hpp"
#include "log/header_names.hpp"
#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "relay/message/audience.hpp"
#include "relay/message/message.hpp"
#include "relay/webhook/event_context.hpp"

namespace outbox::webhook {

namespace {

std::string_view tenant_of(const Config &config)
{
    return config.options.workspace_id.empty() ? config.options.project_id : config.options.workspace_id;
}

// A mirror orders by entity. Rows that share an ordering key would wait for each other's failures, and a row that
// changes its ordering key could overtake itself.
std::int64_t delivery_key(const Options &options, log::EventView event)
{
    if (options.mirror && event.entity_id)
        event.ordering_key.reset();
    return static_cast<std::int64_t>(relay::ordering_key_of(event).value_or(event.id.value));
}

Delivery delivery_of(const Config &config, const log::EventView &event, std::shared_ptr<const Content> content)
{
    return {.webhook = config.id,
            .id = event.id.value,
            .key = delivery_key(config.options, event),
            .content = std::move(content),
            .context = context_of(config.options, event),
            .change = config.options.mirror ? std::make_shared<MirrorChange>(mirror_change_of(event)) : nullptr,
            .awaits_transform =
                event.event_type == ping_type ? transforms_pings(config.options) : config.options.has_transform(),
            .origin = Origin::of(event.workspace_id.value_or(""), event.event_type)};
}

// Whether the header says that the row has changed the tenant which this webhook has. One of a workspace still sees a
// move between its projects.
bool crosses_tenant(const Options &options, const log::EventView &event, const char *header)
{
    const auto moved = relay::find_header<std::string>(event, header);
    return moved && ((*moved != "project" && !options.workspace_id.empty()) ||
                     (*moved != "workspace" && !options.project_id.empty()));
}

// Whether a JSON string stands for the name. An outbox table's payload may spell it with escapes.
bool spells(std::string_view string, std::string_view name)
try {
    return read_json(string).text == name;
} catch (const JsonError &) {
    return false; // half of a surrogate pair, which the type json accepts
}

// Puts {} in place of "previous_attributes", and of "data" if that is hidden. All other bytes stay as they are. The
// server's lexer takes whatever the type json does, and needs no stack for nested values.
std::string without_row_values(std::string_view payload, bool hides_data)
{
    JsonLexContext *lexer = pg::call([&] { return pg::compat::make_json_lexer(payload); });
    const std::unique_ptr<void, Deleter<pfree>> freed(lexer);
    std::string result;
    const char *copied = payload.data();
    std::string_view previous;
    bool is_hidden = false;
    for (int depth = 0; pg::call([&] { return json_lex(lexer); }) == JSON_SUCCESS;) {
        if (lexer->token_type == JSON_TOKEN_END)
            return result.append(copied, payload.data() + payload.size());
        const std::string_view token(lexer->token_start, lexer->token_terminator);
        if (depth == 1 && token == ":") {
            is_hidden = spells(previous, "previous_attributes") || (hides_data && spells(previous, "data"));
            if (is_hidden)
                result.append(copied, token.data() + token.size()).append("{}");
        } else if (depth == 1 && is_hidden && (token == "," || token == "}")) {
            copied = token.data();
        }
        depth += (token == "{" || token == "[") - (token == "}" || token == "]");
        previous = token;
    }
    return "{}"; // what cannot be read might show the other tenant's values
}

// The event without what may belong to another tenant; nullopt if the webhook may see all. It points into `payload`.
std::optional<log::EventView> redacted(const Options &options, log::EventView event, std::string &payload)
{
    const bool hides_data = crosses_tenant(options, event, log::moved_on_header);
    if (!hides_data && !crosses_tenant(options, event, log::moved_header))
        return std::nullopt;
    payload = without_row_values(event.payload, hides_data);
    event.payload = payload;
    event.initiator_id.reset();
    return event;
}

} // namespace

void Router::configure(Config config, const State &state, WallTime now)
{
    const WebhookId id = config.id;
    unlist(id);
    scheduler_.configure(std::move(config), state, now);
    const Config &kept = scheduler_.endpoints().at(id).config;
    by_tenant_.emplace(tenant_of(kept), &kept);
}

void Router::remove(WebhookId id)
{
    unlist(id);
    scheduler_.remove(id);
}

void Router::unlist(WebhookId id)
{
    const auto found = scheduler_.endpoints().find(id);
    if (found == scheduler_.endpoints().end())
        return;
    const auto [first, end] = by_tenant_.equal_range(tenant_of(found->second.config));
    by_tenant_.erase(std::find_if(first, end, [&](const auto &entry) { return entry.second->id == id; }));
}

std::vector<const Config *> Router::receivers(const log::EventView &event) const
{
    std::vector<const Config *> found;
    if (const auto only = relay::integer_header(event, relay::to_webhook_header)) {
        const auto endpoint = scheduler_.endpoints().find(*only);
        if (endpoint != scheduler_.endpoints().end() &&
            (event.event_type == ping_type || endpoint->second.config.options.matches(event)))
            found.push_back(&endpoint->second.config);
        return found;
    }
    const std::array<std::string_view, 3> tenants{"", event.workspace_id.value_or(""), event.project_id.value_or("")};
    for (const std::string_view &tenant : tenants) {
        if (&tenant != std::ranges::find(tenants, tenant))
            continue; // an earlier one is equal, and has found the same webhooks
        for (auto [entry, end] = by_tenant_.equal_range(tenant); entry != end; ++entry)
            if (event.id.value > entry->second->id && entry->second->options.matches(event))
                found.push_back(entry->second);
    }
    return found;
}

std::shared_ptr<const Content> Router::encode(const log::EventView &event, relay::Body body)
{
    format_.body = body;
    const auto replay = relay::integer_header(event, "outbox-replay");
    const auto job = replay ? replay : relay::integer_header(event, "outbox-backfill");
    relay::remake_message(message_, event, format_, log_);
    return std::make_shared<Content>(
        Content{message_.message_id, message_.type, message_.content_type, std::move(message_.body), job});
}

std::size_t Router::fan_out(const log::EventView &event, bool was_parked, WallTime now)
{
    const std::vector<const Config *> configs = receivers(event);
    std::array<std::shared_ptr<const Content>, relay::body_names.size()> contents;
    for (const Config *config : configs) {
        if (event.event_type == disabled_type && !scheduler_.endpoints().at(config->id).active())
            continue; // it would arrive when it is no longer true
        if ((!was_parked || config->options.withholds(event)) && !scheduler_.admit(config->id, event, now))
            continue;
        std::string payload;
        if (const auto own = redacted(config->options, event, payload)) {
            scheduler_.add(delivery_of(*config, *own, encode(*own, config->options.body)), now);
            continue;
        }
        auto &content = contents[static_cast<std::size_t>(config->options.body)];
        if (!content)
            content = encode(event, config->options.body);
        scheduler_.add(delivery_of(*config, event, content), now);
    }
    return configs.size();
}

void Router::catch_up(WebhookId id, const log::EventView &event, WallTime queued_at, WallTime now)
{
    const Config &config = scheduler_.endpoints().at(id).config;
    if (event.event_type != ping_type && !config.options.matches_tenant(event))
        return;
    std::string payload;
    const log::EventView shown = redacted(config.options, event, payload).value_or(event);
    Delivery delivery = delivery_of(config, shown, encode(shown, config.options.body));
    delivery.queued_at = queued_at;
    scheduler_.add(std::move(delivery), now);
}

} // namespace outbox::webhook
