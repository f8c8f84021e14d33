// Makes a replicated TRUNCATE write the pending events first, as the utility hook does for the command. Otherwise
// queued rows would lose their TOASTed values, and changes on both sides of the TRUNCATE would merge.
//
// A subscription's worker truncates without calling any hook, so only a BEFORE TRUNCATE trigger runs in time. Every
// table of the subscription needs one, because a rule may read any of them. The worker itself creates these triggers
// when it first queues something. That covers tables that join later and every version of the catalog. The triggers are
// internal, like those of a foreign key, so dumps and schema tools do not see them.
//
// Server regime.
#pragma once

namespace outbox::capture {

// Call this before anything is queued. It does nothing outside the worker of a subscription.
void watch_replicated_truncates();

// For BEFORE TRUNCATE triggers. In the worker of a subscription, the first one of a statement writes the pending
// events, and sets writes_immediately until the statement ends.
void before_replicated_truncate();

} // namespace outbox::capture
