// Changes of relays, as the SQL functions make them (C++ regime, inside the caller's transaction). The workers are told
// at its commit. Throws pg::Error.
#pragma once

#include "pg/query.hpp"

#include <functional>
#include <string>

namespace outbox::relay {

// options are JSON texts; the options then set are returned, as JSON. Those of create_relay may say where to start.
std::string create_relay(const std::string &name, const std::string &options);
std::string alter_relay(const std::string &name, const std::string &changes);
void drop_relay(const std::string &name);
void pause_relay(const std::string &name, const pg::Value &reason);
void resume_relay(const std::string &name);

// The body of a SQL function (name text, options jsonb) that returns jsonb. Server regime.
Datum change_options(FunctionCallInfo fcinfo, std::string (*change)(const std::string &, const std::string &));

void require_valid_name(const std::string &noun, const std::string &name);
// Advances outbox.relay_id past the IDs of all relays, inboxes, pulls and jobs, and past those that dropped ones have
// left behind. A dump does not include the sequence, and a subscription to ALL SEQUENCES can put it back.
void skip_restored_ids();
// Tells the user of another destination if the relay `default` would retain the log for ever, or park every event.
void warn_of_unused_default();
// Options are a JSON object, or invalid_parameter_value is raised.
void require_object(const std::string &options);
// Applies changes to options, both JSON. Null removes an option, and with a function also the options of that function.
std::string merge_options(const std::string &options, const std::string &changes);
// The number of events in the log that the relay has not settled. It is an estimate if there are many.
std::int64_t pending_events(int relay_id);
// A transform may be what keeps data from the receiver. So `changes` may remove it only if no event waits for it, or if
// they say "send_untransformed". `has_waiting_events` runs as the extension's owner.
void guard_transform(const std::string &kind, const std::string &old_options, const std::string &changes,
                     const std::function<bool()> &has_waiting_events);
// find_relay(), with its row locked; that of `default` is written for it.
int lock_relay(const std::string &name);
// The same, and its lanes change and send no parked event until the transaction ends.
int lock_relay_and_parked(const std::string &name);

} // namespace outbox::relay
