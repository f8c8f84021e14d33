// Turns an event into one delivery per matching endpoint. Its cost does not grow with the number of tenants. C++
// regime.
#pragma once

#include "relay/message/log_identity.hpp"
#include "relay/message/tenancy.hpp"
#include "relay/webhook/scheduler.hpp"

namespace outbox::webhook {

class Router {
  public:
    Router(Scheduler &scheduler, const relay::LogIdentity &log) : scheduler_(scheduler), log_(log) {}

    Scheduler &scheduler() { return scheduler_; }

    // These two also update the scheduler.
    void configure(Config config, const State &state, WallTime now);
    void remove(WebhookId id);

    // Returns the number of deliveries, with the deferred ones.
    std::size_t fan_out(const log::EventView &event, WallTime now);
    // The delivery of an event that fan_out() has passed earlier, as today's options make it. There is none if the
    // webhook has since got a tenant that excludes the event.
    std::optional<Delivery> remake(const Config &config, const log::EventView &event);
    // The same for an event that has had no delivery yet. Another second server may have settled it meanwhile.
    std::optional<Delivery> make_deferred(const Config &config, const log::EventView &event);

  private:
    void unlist(WebhookId id);
    std::vector<const Config *> receivers(const log::EventView &event, const relay::Tenancy &tenancy) const;
    std::shared_ptr<const Content> encode(const log::EventView &event, relay::Body body);

    Scheduler &scheduler_;
    const relay::LogIdentity &log_;
    transport::Message message_; // reused by encode()
    relay::RelayOptions format_;
    std::multimap<std::string_view, const Config *> by_tenant_; // the workspace, or else the project, or else ""
};

} // namespace outbox::webhook
