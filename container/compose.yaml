# A first event: run "docker compose up" in this folder. The passwords are examples.
# Only the console is published, at http://localhost:8080. Log in as postgres.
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

  console:
    build:
      context: ../python
      dockerfile_inline: |
        FROM python:3.13-slim
        COPY . /source
        RUN pip install --no-cache-dir '/source[console]'
        USER nobody
    command: [outbox-relay, console, host=postgres dbname=postgres, --host, 0.0.0.0]
    ports:
      - 127.0.0.1:8080:8080
    init: true
    depends_on:
      postgres:
        condition: service_healthy

volumes:
  broker:
  data:
