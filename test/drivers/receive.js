// A client for e2e/consumers/receive_drivers.py: receive.js QUERY READING ACKNOWLEDGEMENT
"use strict";

const { Client } = require("pg");
// @ts-expect-error: the package has no types
const Cursor = require("pg-cursor");

const [query, reading, acknowledgement] = process.argv.slice(2);

/**
 * @param {Client} client
 * @returns {Promise<{event_id: string}[]>}
 */
async function read(client) {
  if (reading === "all") {
    return (await client.query(query)).rows;
  }
  if (reading === "cursor") {
    await client.query(`DECLARE batch CURSOR FOR ${query}`);
    return (await client.query("FETCH 5 FROM batch")).rows;
  }
  const cursor = client.query(new Cursor(query));
  const rows = await cursor.read(5);
  await cursor.close();
  return rows;
}

async function main() {
  const client = new Client();
  await client.connect();
  for (;;) {
    await client.query("BEGIN");
    await client.query(acknowledgement, [(await read(client)).map((row) => row.event_id)]);
    await client.query("COMMIT");
  }
}

main();
