// outbox.parked as a lane reads and writes it (C++ regime, inside a transaction).
#pragma once

#include "log/event.hpp"
#include "log/read/event_stream.hpp"
#include "pg/advisory_lock.hpp"
#include "relay/flow/parked_row.hpp"
#include "relay/store/unsettled.hpp"

#include <chrono>
#include <cstddef>
#include <functional>
#include <set>
#include <vector>

// A condition on a row `p` of outbox.parked: the event was skipped in the log, and the relay has yet to pass it there.
// Without the row it would be sent after all, and sent from the row it would come too early, and then again.
#define OUTBOX_AWAITED                                                                                                 \
    "(p.reason = 'skipped' AND EXISTS (SELECT FROM outbox.event AS e WHERE id = p.id AND " OUTBOX_UNSETTLED(           \
        "$1::integer") "))"

namespace outbox::relay {

const char *name_of(Reason reason);

// Texts of the lane and the broker are UTF-8: this one as the database writes it. The broker may have cut its words
// within a character, which becomes question marks.
std::string in_database(std::string text);
// The reverse, as for the events of the log. Unlike pg::utf8(), it accepts bytes that have no equivalent.
std::string in_utf8(const std::string &text);

// What a copy of an event takes along: the columns that outbox.event and outbox.parked both have.
std::string copied_columns();

// Calls each for the relay's rows that are parked or blocking, in the order of ids, until it returns false. A page of
// them is in memory.
void load_parked(int relay_id, const std::function<bool(const ParkedRow &)> &each);
// The next six are about the same rows. This one has only their IDs and keys, for `most` of those behind `after`.
std::vector<std::pair<log::EventId, OrderingKey>> list_parked(int relay_id, log::EventId after, std::size_t most);
std::size_t count_parked_after(int relay_id, log::EventId after);
// The ID before the last so many, or 0.
log::EventId id_before_newest(int relay_id, std::size_t rows);
// Those of these keys that have any.
std::vector<std::uint64_t> find_parked_keys(int relay_id, const std::set<std::uint64_t> &keys);
// The oldest `per_key` of each key, in their order.
std::vector<ParkedRow> load_by_keys(int relay_id, const std::set<std::uint64_t> &keys, std::size_t per_key);
std::vector<ParkedRow> load_by_ids(int relay_id, const std::vector<log::EventId> &ids);
// The event has a row, even a dead one, or its key has one that is parked or blocking.
bool is_or_follows_parked(int relay_id, log::EventId id, const OrderingKey &key);
// Ids that were given up by hand.
std::vector<log::EventId> load_skipped(int relay_id);
// Makes the parked events due, or only the unroutable ones, and returns their number. Those that wait are left out.
// It sets next_attempt_at to `since`, which tells the lane to try the event even if its route backs off.
std::int64_t retry_parked(int relay_id, bool only_unroutable);
// Whether that was done for a failed event of this relay, or outbox.retry_now() did the same for this inbox. It is
// ParkedRow::has_requested_retry() for those that keep no rows in memory.
bool has_requested_retry(int id);
// Any option can be the cure that failed events wait for, so they are retried when this changes. The relay's workers do
// that: outbox.alter_relay() would have to wait for their locks, and could deadlock a migration.
std::int64_t options_hash(int relay_id);
// Dead events block their keys no longer.
void release_dead(int relay_id);

// Shows the events of these ids (ascending), in their order, up to so many bytes of payload (one always). Returns the
// last id shown, if there may be more behind it.
std::optional<log::EventId> read_parked(int relay_id, const std::vector<log::EventId> &ids, std::size_t bytes,
                                        const std::function<void(const log::EventView &)> &sink);

// The same for another query, which gets the ids as $2. It may leave some out.
std::optional<log::EventId> read_by_ids(log::EventQuery &query, const std::vector<log::EventId> &ids, std::size_t bytes,
                                        const std::function<void(const log::EventView &)> &sink);
// The same for one event of the log; false: there is none of that id.
bool read_from_log(log::EventId id, const std::function<void(const log::EventView &)> &sink);

// Makes dead letters of those of these events that the relay has not settled, and returns their number. Each row is as
// the lane would have parked it.
std::int64_t give_up_in_log(int relay_id, const std::vector<log::EventId> &ids, Reason reason,
                            const std::string &error);

// Writes the changes: added rows get their copies from the log. A row that someone else has added or taken away
// meanwhile stays as that one left it.
void write_parked(int relay_id, const ParkedChanges &changes);

LOCKTAG lock_of_parked(int relay_id);
// For a lane, until the end of its transaction. False: somebody is changing parked events of the relay in one that has
// not ended, or the relay is gone.
bool lock_parked(int relay_id);
// The same lock for a worker that has nothing else to do. It waits up to lock_timeout.
void wait_for_parked(int relay_id);
// For whoever decides about them: no lane changes or sends them until the transaction ends.
void lock_parked_against_lanes(int relay_id);
// How soon a lane that was refused the lock tries again. Nothing announces the rollback of the transaction that has it.
inline constexpr std::chrono::milliseconds parked_lock_interval{200};

} // namespace outbox::relay
