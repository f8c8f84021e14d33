#include "relay/webhook_store/announce.hpp"

#include "log/write/append.hpp"
#include "pg/attempt.hpp"
#include "pg/typed_query.hpp"
#include "relay/message/audience.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/store/relay_table.hpp"
#include "relay/webhook_store/endpoint_table.hpp"
#include "worker/notes.hpp"

extern "C" {
#include "utils/builtins.h"
}

namespace outbox::webhook {

namespace {

text *as_text(const pg::Value &value)
{
    return value ? pg::call([&] { return cstring_to_text(value->c_str()); }) : nullptr;
}

// It bypasses outbox.emit(), so a schema that a user has registered for its type cannot refuse it.
void announce_disabled(WebhookId id)
{
    const auto rows = pg::select<std::string, pg::Value, pg::Value, pg::Value, pg::Value>(R"sql(
        SELECT name, last_error, jsonb_build_object('name', name, 'error', last_error), workspace_id, project_id
          FROM outbox.webhooks WHERE webhook_id = $1)sql",
                                                                                          {id});
    for (const auto &[name, error, payload, workspace_id, project_id] : rows) {
        const std::string subject = "outbox_relay: webhook \"" + name + "\"";
        pg::warn(subject + " was disabled: " + error.value_or(""),
                 "Fix the endpoint or its transform, and then call outbox.resume_destination().");
        const log::NewEvent event{.event_type = as_text(disabled_type),
                                  .entity_type = as_text("outbox.webhook"),
                                  .entity_id = as_text(name),
                                  .payload = as_text(payload),
                                  .workspace_id = as_text(workspace_id),
                                  .project_id = as_text(project_id),
                                  .initiator_type = as_text("SYSTEM.OUTBOX")};
        if (const ErrorData *failure = pg::call([&] { return pg::attempt([&] { log::append(event); }); }))
            pg::warn(subject + ": could not write the event " + disabled_type + ": " + failure->message);
    }
}

void write_to_log(const Notice &notice)
{
    if (notice.omitted > 0)
        pg::warn("outbox_relay: " + std::to_string(notice.omitted) + " messages about webhooks were omitted",
                 "outbox.webhooks shows the state of each.");
    // The scheduler's own limit starts afresh with every turn of the worker.
    if (!worker::notes::add("logged notice " + std::to_string(static_cast<int>(notice.kind)) + " of webhook " +
                                std::to_string(notice.webhook),
                            NoticeLimit::period))
        return;
    const auto rows =
        pg::select<std::string>("SELECT name FROM outbox.webhook WHERE webhook_id = $1", {notice.webhook});
    if (rows.empty())
        return;
    const std::string subject = "outbox_relay: webhook \"" + std::get<0>(rows.front()) + "\"";
    const std::string detail = relay::in_database(notice.detail);
    switch (notice.kind) {
    case Notice::Kind::failing:
        return pg::warn(subject + " is failing: " + detail, "Its requests are retried. See outbox.webhook_attempts.");
    case Notice::Kind::dead:
        return pg::warn(subject + " has a dead delivery: " + detail, relay::dead_letters_hint);
    case Notice::Kind::dropping:
        return pg::warn(subject + " drops events, because " + detail,
                        "Backfill what it lacks. To lose no more, repair or resume it, or raise max_retained.");
    case Notice::Kind::held:
        return pg::warn(subject + " waits at an event with a tenant",
                        R"(Give it a "workspace_id" or "project_id", or "critical": true if it may see all tenants.)");
    case Notice::Kind::recovered:
        return pg::call([&] { ereport(LOG, errmsg("%s has recovered", subject.c_str())); });
    }
}

// The worker runs the transform later and as another role, so the call cannot know its result.
void notice_obstacles_to_ping(const std::string &name)
{
    const auto [options, backoff_until] =
        pg::select<std::string, pg::Value>("SELECT options, backoff_until FROM outbox.webhooks WHERE name = $1", {name})
            .at(0);
    if (const char *until = backoff_until ? backoff_until->c_str() : nullptr)
        pg::call([&] { ereport(NOTICE, errmsg("the ping waits for the webhook's backoff, until %s", until)); });
    if (transforms_pings(options_of(options)))
        pg::call([] {
            ereport(NOTICE, errmsg("the ping is sent only if the transform returns a body for it"),
                    errhint("outbox.webhook_attempts will show the result. To bypass the transform, add \"%s\": \"GET "
                            "/\" to the option \"requests\".",
                            ping_type));
        });
}

} // namespace

pg_uuid_t ping(const std::string &name)
{
    const auto [headers, payload, workspace_id, project_id, state] =
        pg::select<std::string, pg::Value, pg::Value, pg::Value, std::string>(
            R"sql(
        SELECT jsonb_build_object($2, relay_id, $3, webhook_id), jsonb_build_object('name', name), workspace_id, project_id, state
          FROM outbox.lock_webhook($1) AS id JOIN outbox.webhooks ON webhook_id = id
         CROSS JOIN (SELECT relay_id FROM outbox.relay WHERE )sql" +
                is_kind(relay::RelayKind::webhooks) + ") AS r",
            {name, relay::to_relay_header, relay::to_webhook_header})
            .at(0);
    if (state == "paused" || state == "disabled")
        throw pg::Error("webhook \"" + name + "\" is " + state, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Call outbox.resume_destination() first, which also sends its waiting events. In a test copy, "
                        "change its URL before that.");
    notice_obstacles_to_ping(name);
    const log::NewEvent event{.event_type = as_text(ping_type),
                              .payload = as_text(payload),
                              .workspace_id = as_text(workspace_id),
                              .project_id = as_text(project_id),
                              .headers = reinterpret_cast<Jsonb *>(DatumGetPointer(pg::jsonb_result(headers)))};
    pg_uuid_t event_id{};
    pg::call([&] { log::append(event, &event_id); });
    return event_id;
}

void announce(const Changes &changes)
{
    std::ranges::for_each(changes.notices, write_to_log);
    std::ranges::for_each(changes.disabled, announce_disabled);
}

} // namespace outbox::webhook
