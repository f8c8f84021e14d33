#include "consumer/acknowledge.hpp"

#include "consumer/one_per_key.hpp"
#include "consumer/receipts.hpp"
#include "pg/before_commit.hpp"
#include "stats/lane_stats.hpp"

extern "C" {
#include "access/xact.h"
}

namespace outbox::consumer {

namespace {

// Retries are not reported again.
void warn_of_left_out(const Batch &batch, const Outcome &outcome)
{
    int events = 0;
    for (std::size_t place = 0; place < batch.deliveries.size(); ++place)
        if ((outcome.fates[place] == Fate::left_out || outcome.fates[place] == Fate::hidden) &&
            batch.deliveries[place].row.attempts == 0)
            ++events;
    if (events == 0)
        return;
    const bool is_logged = stats::admits_event_warning(batch.relay.relay_id, batch.lane, "left out");
    pg::call([&] {
        ereport(is_logged ? WARNING : WARNING_CLIENT_ONLY,
                errmsg_plural("parking %d event of relay \"%s\" that the client keeps leaving out",
                              "parking %d events of relay \"%s\" that the client keeps leaving out", events, events,
                              batch.relay.name.c_str()),
                errdetail("A WHERE, or a join to a deleted row, hides an event every time. The later events of its "
                          "key wait for it."),
                errhint("Also name the events that need no work. Filter with the relay's options, and read other "
                        "tables in a second statement."));
    });
}

// Such a client's loop runs without a pause, so one warning per session is enough.
void warn_of_skipped_call(const std::string &relay)
{
    static bool has_warned = false;
    if (!std::exchange(has_warned, true))
        pg::call([&] {
            ereport(WARNING, errmsg("this transaction has not called outbox.receive() for relay \"%s\"", relay.c_str()),
                    errdetail("A join skips that call, and its wait, if the other side has no rows."),
                    errhint("Run BEGIN before outbox.receive(), and read other tables in a second statement."));
        });
}

} // namespace

std::size_t ack_events(const std::string &relay, const NamedEvents &named)
{
    if (named.handled.empty() && !named.failed && !has_receipt(relay)) {
        note_acknowledgement(open_relay(relay));
        warn_of_skipped_call(relay);
        return 0;
    }
    const auto [batch, statement] = open_batch(relay);
    note_acknowledgement(batch.relay);
    const Outcome outcome = outcome_of_named(batch, statement, named);
    warn_of_left_out(batch, outcome);
    end_receipt(relay, outcome);
    const std::size_t acknowledged = outcome.count(Fate::acknowledged);
    if (acknowledged > 0 && acknowledged == batch.deliveries.size())
        note_whole_acknowledgement(batch);
    return acknowledged;
}

void end_at_commit_if_hidden(const Batch &batch)
{
    constexpr auto end_hidden_batches = [] {
        pg::entry([] {
            for (const std::string &relay : relays_with_hidden_batch())
                if (ends_when_hidden(open_batch(relay).batch))
                    ack_events(relay, {});
        });
    };
    if (ends_when_hidden(batch) && IsTransactionBlock())
        pg::call([&] { pg::before_commit(end_hidden_batches); });
}

} // namespace outbox::consumer
