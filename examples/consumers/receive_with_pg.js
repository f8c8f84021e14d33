// Receives the events of a relay with the option "consumer", through node-postgres.
//   PGHOST=... PGUSER=... node receive_with_pg.js RELAY
// It exits when the connection is lost, so run it under a supervisor.
"use strict";

const { Client } = require("pg");

const relay = process.argv[2];
let stopping = false;

/**
 * What this writes through the client happens exactly once.
 * @param {Client} client
 * @param {{event_id: string, event_type: string}} event
 */
async function handle(client, event) {
  await client.query("INSERT INTO activity (event_id, event_type) VALUES ($1, $2)", [event.event_id, event.event_type]);
}

/** @param {Client} client */
async function receiveBatch(client) {
  // Otherwise a deferred constraint fails the commit, where no event can be blamed.
  await client.query("SET CONSTRAINTS ALL IMMEDIATE");
  const { rows } = await client.query("SELECT * FROM outbox.receive($1, 50, '2 s')", [relay]);
  const handled = [];
  for (const event of rows) {
    await client.query("SAVEPOINT event");
    try {
      await handle(client, event);
      await client.query("RELEASE event");
      handled.push(event.event_id);
    } catch (error) {
      await client.query("ROLLBACK TO event");
      await client.query("SELECT outbox.ack_events($1, $2, $3, $4)", [relay, handled, event.event_id, String(error)]);
      return;
    }
  }
  await client.query("SELECT outbox.ack_events($1, $2)", [relay, handled]);
}

async function main() {
  process.on("SIGTERM", () => { stopping = true; });
  const client = new Client();
  await client.connect();
  while (!stopping) {
    await client.query("BEGIN");
    await receiveBatch(client);
    await client.query("COMMIT");
  }
  await client.end();
}

main();
