# Adds outbox_relay to Plane's compose file. Paths are relative to that file, and this repository is its neighbor
# ./outbox_relay. See README.md.

# Plane's image stays as it is. The package needs nothing but Django, so mounting it is enough.
x-backend: &backend
  environment: &environment
    DJANGO_SETTINGS_MODULE: plane.outbox_settings
  volumes:
    - ./outbox_relay/python/src/outbox_relay:/code/outbox_relay:ro
    - ./outbox_relay/examples/plane/outbox_settings.py:/code/plane/outbox_settings.py:ro
    - ./outbox_relay/examples/plane/outbox_app.py:/code/plane/outbox_app.py:ro
    - ./outbox_relay/examples/plane/outbox_tasks.py:/code/plane/outbox_tasks.py:ro

services:
  api: *backend
  worker: *backend
  beat-worker: *backend
  migrator:
    <<: *backend
    environment:
      <<: *environment
      # The events of a data migration would otherwise name each row's last editor.
      PGOPTIONS: -c outbox.initiator_type=SYSTEM.MIGRATION -c outbox.initiator_anonymous=on

  plane-db:
    image: outbox_relay:15-alpine
    pull_policy: never
    build:
      context: ./outbox_relay
      dockerfile: container/Dockerfile
      args:
        BASE: postgres:15.7-alpine      # Plane's own image, so its volume stays valid
    command:
      - postgres
      - --max_connections=1000        # from Plane's command, which this one replaces
      - --max_worker_processes=16
      - --outbox_relay.webhook_allowed_networks=${WEBHOOK_ALLOWED_IPS:-},${WEBHOOK_ALLOWED_HOSTS:-}
    environment:
      OUTBOX_RELAY_AMQP_URL: ${AMQP_URL:-amqp://plane:plane@plane-mq:5672/plane}
      # These let "docker compose exec plane-db psql" log in as the superuser, without a password.
      PGHOST: /var/run/postgresql
      PGUSER: ${POSTGRES_USER:-plane}
      PGDATABASE: ${POSTGRES_DB:-plane}
    volumes:
      - ./outbox_relay/demo:/outbox_relay/demo:ro
      - ./outbox_relay/examples/plane:/outbox_relay/examples/plane:ro
