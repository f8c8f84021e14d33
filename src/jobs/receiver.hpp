// The one relay or webhook that gets the events of a job. C++ regime, inside a transaction.
#pragma once

#include "pg/typed_query.hpp"
#include "relay/webhook/webhook_options.hpp"

namespace outbox::jobs {

using JobId = std::int64_t;
using WebhookId = std::optional<std::int64_t>; // empty: the receiver is a relay

class Receiver {
  public:
    // Both throw pg::Error if it does not exist. Without a name, it is `default`, or the only destination if that is
    // unused.
    Receiver(int relay_id, WebhookId webhook_id);
    static Receiver named(const pg::Value &relay, const pg::Value &webhook);

    int relay_id() const { return relay_id_; }
    WebhookId webhook_id() const { return webhook_id_; }
    const relay::Filter &filter() const { return options_.filter; }
    bool is_mirror() const { return options_.mirror; }
    // By its filter and tenant.
    bool wants(const log::EventView &event) const { return options_.matches(event); }
    // And the event is not addressed to another receiver.
    bool accepts(const log::EventView &event) const;

    // The members of a JSON object of headers that direct an event here.
    std::string address() const;

    // Whether every lane has settled the transaction's events up to this id, and a webhook has attempted them.
    bool has_settled(std::uint64_t xid, log::EventId id) const;

    bool is_paused() const;

    // How many more events it can take, given the job's parked events or the webhook's backlog.
    int room(JobId job_id) const;

  private:
    int relay_id_;
    WebhookId webhook_id_;
    webhook::Options options_; // of a relay: only the filter
};

} // namespace outbox::jobs
