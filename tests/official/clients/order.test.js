const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { test } = require("node:test");
const { KurrentDBClient, jsonEvent, NO_STREAM } = require("@kurrent/kurrentdb-client");

// Starts a server on a free port, and returns a client. Both end with the test.
async function start(t) {
  const server = spawn("eventstore", ["dev", "--port", "0", "--exit-with-stdin"], { stdio: ["pipe", "pipe", "inherit"] });
  t.after(() => server.stdin.end());
  for await (const connectionString of createInterface({ input: server.stdout })) {
    const client = KurrentDBClient.connectionString(connectionString);
    t.after(() => client.dispose());
    return client;
  }
  throw new Error("the server did not start");
}

test("an order is stored", async (t) => {
  const client = await start(t);
  await client.appendToStream("order-7", jsonEvent({ type: "placed", data: {} }), { streamState: NO_STREAM });
  const types = [];
  for await (const { event } of client.readStream("order-7")) {
    types.push(event.type);
  }
  assert.deepStrictEqual(types, ["placed"]);
});
