# A first event: run "docker compose up" in this folder. The passwords are examples, and no port is published.
name: outbox-relay

services:
  rabbitmq:
    image: rabbitmq:4
    environment:
      RABBITMQ_DEFAULT_USER: relay
      RABBITMQ_DEFAULT_PASS: example
    hostname: rabbitmq      # RabbitMQ stores its queues under the host name
    volumes:
      - broker:/var/lib/rabbitmq
    healthcheck:
      test: [CMD, bash, -c, ": < /dev/tcp/127.0.0.1/5672"]
      interval: 2s
      retries: 60
    attach: false

  postgres:
    build:
      context: ..
      dockerfile: container/Dockerfile
      args:
        BASE: postgres:18
    environment:
      POSTGRES_PASSWORD: example
      OUTBOX_RELAY_AMQP_URL: &url amqp://relay:example@rabbitmq:5672/%2f
    volumes:
      - data:/var/lib/postgresql      # /var/lib/postgresql/data before version 18
      - ./first-event.sql:/docker-entrypoint-initdb.d/first-event.sql:ro
    healthcheck:
      # Over TCP, because the temporary server that runs the init scripts listens only on its socket.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 2s
      retries: 60
    depends_on:
      rabbitmq:
        condition: service_healthy

  # Prints each message of the queue.
  consumer:
    build:
      dockerfile_inline: |
        FROM debian:trixie-slim
        RUN apt-get update && apt-get install -y --no-install-recommends amqp-tools
    command: [amqp-consume, --url, *url, --queue, events, --, sh, -c, "cat; echo"]
    init: true
    depends_on:
      postgres:
        condition: service_healthy

volumes:
  broker:
  data:
