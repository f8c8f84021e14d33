// A job appends events for one receiver to the log. Each chunk commits together with the job's position, so a crash
// neither skips nor duplicates an event. C++ regime, inside a transaction.
#pragma once

#include "jobs/job_options.hpp"
#include "pg/typed_query.hpp"
#include "relay/message/tenancy.hpp"
#include "relay/webhook/webhook_options.hpp"

namespace outbox::jobs {

// The one relay or webhook that gets the events of a job.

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
    // The event as it would get it.
    log::EventView view_of(const relay::Tenancy &event) const
    {
        return event.seen_by({options_.workspace_id, options_.project_id, options_.mirror}).event;
    }
    // It wants the event, which is not addressed to another receiver.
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

// A row of outbox.job.
struct Job {
    JobId id;
    Options options;
    Receiver receiver;
    Oid table; // InvalidOid: it is a replay
    Oid owner;
    std::string filter;
    pg::Value key; // these three: a ScanPosition, or the event ids of a replay
    pg::Value after;
    pg::Value last;
};

struct Progress {
    int scanned;
    int emitted;
    log::EventId last_event;
    bool finished;
};

// An error of a backfill's filter, rule or casts. Its message may quote rows.
struct UserCodeError : pg::Error {
    explicit UserCodeError(const pg::Error &error) : pg::Error(error) {}
};

Job load_job(JobId id);

// Read at most `size` rows or events, and advance the position in `job`.
Progress backfill_chunk(Job &job, int size);
Progress replay_chunk(Job &job, int size);

// Throws lock_not_available if the job is being cancelled, or has been.
void save_progress(const Job &job, const Progress &progress);

// Throws pg::Error if events above this id have left the log.
void require_retained(std::int64_t after);

} // namespace outbox::jobs
