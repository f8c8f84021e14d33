
-- Each further broker is a foreign server of this wrapper, and a user mapping holds its credentials.
CREATE FOREIGN DATA WRAPPER outbox_relay VALIDATOR outbox.check_server_options;
COMMENT ON FOREIGN DATA WRAPPER outbox_relay IS
    'Each foreign server is a broker, and its user mapping has the credentials. There are no foreign tables. See '
    'docs/how-to/connections.md.';
