-- Replaces the older comments on relays, parked events and the state of events.

COMMENT ON SEQUENCE outbox.relay_id IS 'Numbers the relays. An ID is never reused, and 1 belongs to the relay "default".';
COMMENT ON COLUMN outbox.relay.lanes IS 'The current number of lanes. The option of the same name has the requested number.';
COMMENT ON COLUMN outbox.relay.lanes_change IS
    'Set while the number of lanes changes. The old lanes settle the events visible in this snapshot, and the new lanes start '
    'from it.';
COMMENT ON COLUMN outbox.relay.log_id IS
    'If it differs from outbox.installation, the relay was restored or copied, and is paused until outbox.resume().';
COMMENT ON COLUMN outbox.relay.start IS
    'The relay skips the events that are visible in this snapshot, up to start_id if that is set. Null if it started with the '
    'first event.';
COMMENT ON COLUMN outbox.relay.discarded IS 'The number of events that were discarded manually or because of max_retained.';
COMMENT ON COLUMN outbox.relay.paused_at IS
    'The start of the last pause, which may have ended. paused_by and pause_reason describe the same pause.';
COMMENT ON COLUMN outbox.relay.resumed_at IS 'When resumed_by ended the last pause. Null if it has not ended.';
COMMENT ON COLUMN outbox.relay.paused IS 'Whether the last pause is still in effect.';
COMMENT ON TABLE outbox.dropped_default IS
    'Has a row if the relay "default" was dropped. That relay is then not created again automatically.';
COMMENT ON TABLE outbox.progress IS
    'The positions of lanes. The table is append-only, and the row with the highest seq is current.';
COMMENT ON COLUMN outbox.progress.done IS 'All events visible in this snapshot are settled, except those in outstanding.';
COMMENT ON COLUMN outbox.progress.upper IS 'The upper snapshot of the open window. Null if no window is open.';
COMMENT ON COLUMN outbox.progress.last_id IS 'The last ID that was read from the open window.';
COMMENT ON COLUMN outbox.progress.outstanding IS 'The IDs that are read but not settled.';
COMMENT ON COLUMN outbox.progress.highest_id IS 'The highest ID read so far. No settled event has a higher one.';
COMMENT ON COLUMN outbox.progress.settled IS 'The total number of events that the lane has settled.';
COMMENT ON COLUMN outbox.progress.timeline IS
    'The server''s timeline at the time of this record. A restore or promotion starts a new timeline, and may have lost later '
    'records.';
COMMENT ON TABLE outbox.tally IS
    'Append-only counts of settled events. They are independent of positions, so outbox.verify() can compare them with the log.';
COMMENT ON COLUMN outbox.tally.minute IS 'The minute in which the events were captured.';

COMMENT ON FOREIGN DATA WRAPPER outbox_relay IS
    'Each foreign server is a broker, and its user mapping has the credentials. There are no foreign tables. See '
    'docs/how-to/connections.md.';
COMMENT ON FUNCTION outbox.create_relay IS
    'Creates a relay and returns its options. It starts at commit, with the event that the option start selects: now (the '
    'default), beginning or a timestamp. Errors: duplicate_object, invalid_name, invalid_parameter_value.';
COMMENT ON FUNCTION outbox.alter_relay IS
    'Changes the given options of a relay at commit; null resets one. Returns all options that are set. Errors: '
    'undefined_object, invalid_parameter_value.';
COMMENT ON FUNCTION outbox.drop_relay IS
    'Removes a relay and its position at commit. The events stay in the log. Errors: undefined_object, object_in_use if it has '
    'parked or dead events.';
COMMENT ON FUNCTION outbox.pause IS
    'Pauses a relay at commit. Its lanes wait for outstanding confirms and exit, and events wait in the log. outbox.stats() '
    'shows who paused it, when and why. Errors: undefined_object.';
COMMENT ON FUNCTION outbox.resume IS
    'Resumes a relay that was paused manually or by a restore. outbox.relay records who resumed it and when. Errors: '
    'undefined_object.';
COMMENT ON FUNCTION outbox.reclaim IS
    'Makes lanes with a claim older than older_than reconnect and reread their unsettled events. A null relay means all. '
    'Returns the number of their claimed events. Errors: undefined_object, null_value_not_allowed.';
COMMENT ON PROCEDURE outbox.drain IS
    'Waits until the relay has settled every event that was committed before the call. Parked and dead events count as settled. '
    'It holds no snapshot while it waits. Errors: object_not_in_prerequisite_state on timeout, active_sql_transaction inside a '
    'transaction block or function, undefined_object, null_value_not_allowed.';
COMMENT ON FUNCTION outbox.unsettled IS
    'Counts, by event type, the events in the snapshot that the relay has not settled. It stops counting at the given limit. '
    'Used by outbox.drain().';
COMMENT ON FUNCTION outbox.lane_of IS
    'Returns the lane of the relay that delivers such an event. Null if the relay''s filter rejects the event, or if the relay '
    'does not exist.';
COMMENT ON FUNCTION outbox.lane_of_key IS
    'Returns the lane that delivers such an event, given the number of lanes. It applies no filter.';

COMMENT ON TABLE outbox.parked IS
    'The events that relays could not deliver. A parked event is retried automatically, and a dead one is not. Change them with '
    'outbox.retry(), resend(), discard_dead(), discard() and skip().';
COMMENT ON COLUMN outbox.parked.key_hash IS
    'The hash of the entity type and ordering key. Events with the same hash stay in order. Null for an unordered event.';
COMMENT ON COLUMN outbox.parked.state IS 'parked: the event will be retried. dead: it stays until it is resent or discarded.';
COMMENT ON COLUMN outbox.parked.reason IS
    'refused: the broker, handler or transform failed it. unroutable: its routing key reaches no queue. waiting: an earlier '
    'event of its key is parked, or its circuit is open. unfit: it can never be delivered as it is. skipped: outbox.skip() was '
    'called.';
COMMENT ON COLUMN outbox.parked.attempts IS 'The number of refusals. Only refusals count toward max_attempts.';
COMMENT ON COLUMN outbox.parked.next_attempt_at IS
    'The time of the next retry. For an unroutable event, the time of the next probe of its routing key when this row was '
    'written. Null if the event waits for its turn.';
COMMENT ON COLUMN outbox.parked.parked_at IS 'When the event was parked.';
COMMENT ON COLUMN outbox.parked.since IS 'When the event got its current reason, or became dead.';
COMMENT ON COLUMN outbox.parked.last_error IS 'The latest error, or the reason why the event was skipped.';
COMMENT ON COLUMN outbox.parked.late IS
    'Whether a later event of its key may have been delivered. The event then has the header outbox-late.';
COMMENT ON COLUMN outbox.parked.blocking IS
    'Whether the later events of its key wait for this dead event, because of the option "on_dead": "block".';
COMMENT ON VIEW outbox.blocked_keys IS
    'The ordering keys that wait for a parked event, or for a dead one that blocks. Each row has the blocking event and the '
    'number of events behind it.';
COMMENT ON FUNCTION outbox.retry IS
    'Makes the parked events of a relay due now. For each unroutable routing key, one event is tried first. Returns their '
    'number, excluding events that wait behind another. Errors: undefined_object.';
COMMENT ON FUNCTION outbox.redrive IS
    'Resends one dead event of a relay, or all except skipped ones, with fresh attempts. Returns their number. Errors: '
    'undefined_object, object_not_in_prerequisite_state if the event is not dead, or if it was skipped and the relay has not '
    'passed it in the log.';
COMMENT ON FUNCTION outbox.discard IS
    'Deletes all dead events of a relay, or the parked or dead event with that id. older_than selects events that have been in '
    'their state for longer. Logs the caller and reason, and returns their number. Errors: undefined_object, '
    'object_not_in_prerequisite_state if there is no such event, or if it was skipped and the relay has not passed it in the '
    'log.';
COMMENT ON FUNCTION outbox.skip IS
    'Marks a pending or parked event as dead, and releases its key. A message that is already in flight may still arrive. '
    'Errors: undefined_object, null_value_not_allowed, object_not_in_prerequisite_state if the event is already delivered or '
    'dead.';

COMMENT ON VIEW outbox.outbox IS
    'The events of the log with their state at the relay "default", in the form of a classic outbox table.';
COMMENT ON COLUMN outbox.outbox.claimed_at IS
    'When the relay claimed the event, or when it parked a parked or dead one. Null in other states.';
COMMENT ON COLUMN outbox.outbox.processed_at IS
    'When the relay recorded the event as delivered or discarded. If the event was parked before that, when it was parked. Null '
    'in other states, and once that record is truncated.';
COMMENT ON COLUMN outbox.outbox.claim_count IS
    'How often a claimed event has been claimed, or how often a parked or dead one was refused. Null in other states.';
COMMENT ON COLUMN outbox.outbox.state IS
    'unclaimed: waiting in the log. claimed: read by the relay. processed: delivered or discarded. parked: waiting for a retry. '
    'dead: waiting to be resent or discarded.';
COMMENT ON FUNCTION outbox.events IS
    'Returns the columns of the view outbox.outbox for any relay. It has the events since the relay''s start that pass its '
    'filter. Errors: undefined_object.';
COMMENT ON FUNCTION outbox.trace IS
    'Returns the state of an event at each relay, and what it waits for. The relay is null if none has the event, which is then '
    'uncommitted, unknown or gone from the log.';
COMMENT ON FUNCTION outbox.verify IS
    'Checks for each event type that captured = settled + pending + parked + dead, in whole minutes between since and until. '
    'problem is null if the counts agree. Errors: undefined_object, null_value_not_allowed.';
COMMENT ON FUNCTION outbox.state_of IS
    'Returns the state of an event at its lane: unclaimed, claimed or processed, which includes parked and dead events. Null if '
    'the event is from before the relay''s start.';
COMMENT ON FUNCTION outbox.claimed_at IS 'Returns when the lane claimed the event. Null unless it is claimed now.';
COMMENT ON FUNCTION outbox.claim_count IS
    'Returns how often the lane has claimed the event. A lost connection or outbox.reclaim() adds one. Null unless it is '
    'claimed now.';
COMMENT ON FUNCTION outbox.processed_at IS
    'Returns when the lane recorded the event as settled. Null if it has not, or if that record is truncated.';
