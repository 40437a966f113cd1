import assert from "node:assert/strict";
import { test } from "node:test";
import { KurrentDBClient, jsonEvent } from "@kurrent/kurrentdb-client";
import { start } from "goeventstore";

test("an order is stored", async (t) => {
  const server = await start();
  t.after(() => server.stop());
  const client = KurrentDBClient.connectionString(server.connectionString);
  t.after(() => client.dispose());

  await client.appendToStream("order-7", jsonEvent({ type: "placed", data: {} }));

  const types = [];
  for await (const { event } of client.readStream("order-7")) types.push(event?.type);
  assert.deepEqual(types, ["placed"]);
});

test("an append survives the loss of the leader", async (t) => {
  const server = await start({ cluster: 3, faults: true });
  t.after(() => server.stop());
  const client = KurrentDBClient.connectionString(server.connectionString);
  t.after(() => client.dispose());
  await client.appendToStream("order-7", jsonEvent({ type: "placed", data: {} }));

  await server.fault("/nodes/leader/kill");

  // Appends fail until the client has found the new leader. A retry with the same event id and stream state is safe.
  const paid = jsonEvent({ type: "paid", data: {} });
  let result;
  for (let attempt = 1; !result; attempt++) {
    try {
      result = await client.appendToStream("order-7", paid, { streamState: 0n });
    } catch (error) {
      if (attempt === 300) throw error;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
  assert.equal(result.nextExpectedRevision, 1n);
});
