-- compose.yaml runs this file once, when the data volume is new.
CREATE EXTENSION outbox_relay;
SELECT outbox.declare_queue('default', 'events', '{"max_length": 1000000}');

CREATE TABLE issues (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text);
SELECT outbox.track('issues');
INSERT INTO issues (name) VALUES ('Login fails on Safari');
