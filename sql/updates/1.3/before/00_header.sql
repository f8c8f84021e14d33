\echo Use "ALTER EXTENSION outbox_relay UPDATE" to load this file. \quit

-- Assembled by make: the files of sql/updates/1.3/before, then all functions and views, then the files of
-- sql/updates/1.3/after.
