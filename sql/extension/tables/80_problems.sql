
-- Monitoring.

CREATE TYPE outbox.problem AS (severity text, problem text, relay text, lane smallint, detail text);
COMMENT ON TYPE outbox.problem IS 'A row of outbox.problems().';
