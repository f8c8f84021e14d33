"""Python tools for the PostgreSQL extension outbox_relay."""
