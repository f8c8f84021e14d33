-- Undoes install.sql. Events that are still undelivered are lost.
\set ON_ERROR_STOP on
BEGIN;
SET LOCAL lock_timeout = '5s';
DROP TRIGGER mirror ON webhooks;
DROP FUNCTION plane_webhook_changed, plane_mirror_webhook, plane_deactivate_webhook, plane_webhook_logs, plane_recent_requests,
              plane_webhook_names, plane_webhook_kinds, plane_webhook_bodies, plane_data, plane_user, plane_asset_url,
              plane_changes, plane_field, plane_key, plane_value, plane_json_within, plane_json;
DROP EXTENSION outbox_relay CASCADE;
COMMIT;
