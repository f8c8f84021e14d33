-- For a server with the extension. Run once with psql, as a superuser.
CREATE ROLE tracker LOGIN CREATEDB;
CREATE DATABASE tracker_template OWNER tracker;

\connect tracker_template
CREATE EXTENSION outbox_relay;
-- Without a relay, no copy of this database can publish.
SELECT outbox.drop_relay('default');
-- Leave out 'testing' in production: it lets the role read all events.
SELECT outbox.grant_access('tracker', 'application', 'migration', 'testing');

CREATE DATABASE tracker OWNER tracker TEMPLATE tracker_template;
\connect tracker
-- Keep relays, inboxes and webhooks out of migrations, because tests run the migrations too.
SELECT outbox.create_relay('tasks', '{"body": "celery", "task": "tracker.tasks.on_issue_event", "event_types": "issue.*"}');
