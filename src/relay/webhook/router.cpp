#include "relay/webhook/router.hpp"

#include "base/deleter.hpp"
#include "base/json_reader.hpp"
#include "pg/compat.hpp"
#include "pg/guard.hpp"
#include "relay/message/audience.hpp"
#include "relay/message/message.hpp"
#include "relay/store/inheritance.hpp"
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
            .event = event.id.value,
            .context = context_of(config.options, event),
            .change = config.options.mirror ? std::make_shared<MirrorChange>(mirror_change_of(event)) : nullptr,
            .awaits_transform =
                event.event_type == ping_type ? transforms_pings(config.options) : config.options.has_transform(),
            .origin = Origin::of(event.workspace_id.value_or(""), event.event_type)};
}

Delivery with_fate(Delivery delivery, relay::Fate fate)
{
    delivery.dead = fate != relay::Fate::pending;
    delivery.skipped = fate == relay::Fate::skipped;
    return delivery;
}

// Whether a JSON string stands for the name. An outbox table's payload may spell it with escapes.
bool spells(std::string_view string, std::string_view name)
try {
    return read_json(string).text == name;
} catch (const JsonError &) {
    return false; // half of a surrogate pair, which the type json accepts
}

// Puts {} in place of "previous_attributes". All other bytes stay as they are. The
// server's lexer takes whatever the type json does, and needs no stack for nested values.
std::string without_old_values(std::string_view payload)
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
            is_hidden = spells(previous, "previous_attributes");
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

relay::SeenEvent seen_by(const Options &options, const relay::Tenancy &event)
{
    return event.seen_by({options.workspace_id, options.project_id, options.mirror});
}

// The event without what may belong to another tenant. It may point into `payload`.
log::EventView redacted(relay::SeenEvent seen, std::string &payload)
{
    if (seen.hides_previous) {
        payload = without_old_values(seen.event.payload);
        seen.event.payload = payload;
    }
    return seen.event;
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

std::vector<const Config *> Router::receivers(const log::EventView &event, const relay::Tenancy &tenancy) const
{
    const auto matches = [&](const Config &config) {
        return config.options.matches(seen_by(config.options, tenancy).event);
    };
    std::vector<const Config *> found;
    if (const auto only = relay::integer_header(event, relay::to_webhook_header)) {
        const auto endpoint = scheduler_.endpoints().find(*only);
        if (endpoint != scheduler_.endpoints().end() &&
            (event.event_type == ping_type || matches(endpoint->second.config)))
            found.push_back(&endpoint->second.config);
        return found;
    }
    const auto add = [&](auto entry, auto end) {
        for (; entry != end; ++entry)
            if (event.id.value > entry->second->id && matches(*entry->second))
                found.push_back(entry->second);
    };
    if (tenancy.concerns_all_tenants()) {
        add(by_tenant_.begin(), by_tenant_.end());
        return found;
    }
    const std::array<std::string_view, 5> tenants{"", event.workspace_id.value_or(""), event.project_id.value_or(""),
                                                  tenancy.former_workspace_id().value_or(""),
                                                  tenancy.former_project_id().value_or("")};
    for (const std::string_view &tenant : tenants) {
        if (&tenant != std::ranges::find(tenants, tenant))
            continue; // an earlier one is equal, and has found the same webhooks
        const auto [first, end] = by_tenant_.equal_range(tenant);
        add(first, end);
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

std::size_t Router::fan_out(const log::EventView &event, WallTime now)
{
    const relay::Tenancy tenancy(event);
    const std::vector<const Config *> configs = receivers(event, tenancy);
    std::array<std::shared_ptr<const Content>, relay::body_names.size()> contents;
    for (const Config *config : configs) {
        if (event.event_type == disabled_type && !scheduler_.endpoints().at(config->id).active())
            continue; // it would arrive when it is no longer true
        const relay::SeenEvent seen = seen_by(config->options, tenancy);
        const relay::Fate fate = relay::inherited_fate(event, config->id);
        if (fate == relay::Fate::delivered || !scheduler_.admit(config->id, seen.event, now))
            continue;
        if (!seen.is_original) {
            std::string payload;
            const log::EventView own = redacted(seen, payload);
            scheduler_.add(with_fate(delivery_of(*config, own, encode(own, config->options.body)), fate), now);
            continue;
        }
        auto &content = contents[static_cast<std::size_t>(config->options.body)];
        if (!content)
            content = encode(event, config->options.body);
        scheduler_.add(with_fate(delivery_of(*config, event, content), fate), now);
    }
    return configs.size();
}

std::optional<Delivery> Router::remake(const Config &config, const log::EventView &event)
{
    const relay::Tenancy tenancy(event);
    const relay::SeenEvent seen = seen_by(config.options, tenancy);
    if (event.event_type != ping_type && !config.options.matches_tenant(seen.event))
        return std::nullopt;
    std::string payload;
    const log::EventView shown = redacted(seen, payload);
    return delivery_of(config, shown, encode(shown, config.options.body));
}

std::optional<Delivery> Router::make_deferred(const Config &config, const log::EventView &event)
{
    const relay::Fate fate = relay::inherited_fate(event, config.id);
    auto delivery = fate == relay::Fate::delivered ? std::nullopt : remake(config, event);
    return delivery ? std::optional(with_fate(std::move(*delivery), fate)) : std::nullopt;
}

} // namespace outbox::webhook
