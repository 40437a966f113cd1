const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { test } = require("node:test");
const { KurrentDBClient, jsonEvent, NO_STREAM } = require("@kurrent/kurrentdb-client");

// Starts a server on free ports, and returns a client. Both end with the test.
async function start(t) {
  const flags = ["--no-auth", "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--log", "off"];
  const server = spawn("eventstore", ["serve", ...flags], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => server.kill());
  for await (const line of createInterface({ input: server.stdout })) {
    if (line.startsWith("http://")) {
      const client = KurrentDBClient.connectionString(`kurrentdb://${new URL(line).host}?tls=false`);
      t.after(() => client.dispose());
      return client;
    }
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
