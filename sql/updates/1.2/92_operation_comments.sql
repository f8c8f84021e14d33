-- Replaces the older comments on retention and monitoring.

COMMENT ON VIEW outbox.slices IS
    'The slices of the log, with their size in bytes and their first and last events. kept_by says why a full slice is not '
    'truncated yet. disk_full_at extrapolates the growth of the latest two slices, assuming no truncation.';
COMMENT ON FUNCTION outbox.unsettled_in IS 'Returns the relays that have unsettled events in the slice.';
COMMENT ON FUNCTION outbox.max_retained IS
    'Returns the log size in bytes above which a relay with these options loses its oldest events. Null if there is no limit.';
COMMENT ON FUNCTION outbox.retention_size IS
    'Returns the log size in bytes above which settled events are removed early. This is the setting, or the smallest '
    'max_retained if that is lower.';
COMMENT ON FUNCTION outbox.kept_by IS
    'Returns the reasons why a full slice cannot be truncated. If there are none, the keeper truncates it as soon as no '
    'transaction holds a lock on it.';
COMMENT ON FUNCTION outbox.turn_due IS
    'Whether the current slice has reached a sixth of the retention time or size, so that writing moves to the next free slice.';
COMMENT ON FUNCTION outbox.free_disk_space IS
    'Returns the bytes that the server can still write to the file system of the table''s tablespace.';

COMMENT ON FUNCTION outbox.archive_to IS
    'Sets where events are archived, at least once, before their slice is truncated. {"table": name} takes a regular, '
    'partitioned or foreign table. {"command": text} runs a shell command that reads one JSON object per line. Null disables '
    'archiving. Errors: invalid_parameter_value.';
COMMENT ON TABLE outbox.archive IS 'The archive that outbox.archive_to() has set. Empty if there is none.';
COMMENT ON TABLE outbox.archiving IS 'The slices that are being archived, or are archived but not truncated yet.';
COMMENT ON COLUMN outbox.archiving.last_id IS 'Events up to this ID are in the archive table, or were passed to the command.';
COMMENT ON COLUMN outbox.archiving.events IS 'The number of events up to last_id.';
COMMENT ON COLUMN outbox.archiving.total IS 'The number of events in the slice.';
COMMENT ON COLUMN outbox.archiving.done_at IS 'When the slice was completely archived. Null until then.';
COMMENT ON COLUMN outbox.archiving.retry_at IS 'The time of the next attempt after a failure. Null if there is no need to wait.';
COMMENT ON COLUMN outbox.archiving.error IS 'The error of the last attempt. Null if it did not fail.';
COMMENT ON VIEW outbox.stat_archive IS
    'The progress of archiving each slice, with consecutive failures and the last error. pid is null while no worker is '
    'archiving it.';

COMMENT ON FUNCTION outbox.health IS
    'Returns the status ok, degraded or failing, and the reasons, worst first. Events that have waited longer than max_delay '
    'are late. The status is failing if the library is not preloaded. Errors: null_value_not_allowed.';
COMMENT ON FUNCTION outbox.problems IS
    'Returns the current problems, with the severity failing or degraded. docs/how-to/troubleshooting.md has a section for '
    'each.';
COMMENT ON FUNCTION outbox.metrics IS 'Returns the statistics and problems of this database in the OpenMetrics text format.';
COMMENT ON FUNCTION outbox.reset_stats IS
    'Resets the counters, delays and last errors of a relay. Null resets all relay, inbox and capture statistics of this '
    'database. A rollback restores only the stored count of discarded events. Errors: undefined_object.';
COMMENT ON FUNCTION outbox.capture_stats IS
    'Returns, for each table or partition, the events, recorded failures, suppressed changes and oversized payloads of '
    'committed transactions. A null target sums all tables beyond the first 1024, across all databases.';
COMMENT ON FUNCTION outbox.delay_stats IS
    'Returns the latency histograms of each lane. seconds has the bucket bounds. delays (from capture to confirm) and '
    'commit_delays (from commit to confirm) have the cumulative counts.';
COMMENT ON FUNCTION outbox.queue_stats IS
    'Returns the ready messages of each queue in the option watch_queues, and when the broker was last asked. The count is null '
    'if it is unknown, as for a missing queue.';
