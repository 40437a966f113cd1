import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { KurrentDBClient, NO_STREAM, WrongExpectedVersionError, jsonEvent } from "@kurrent/kurrentdb-client";
import { start } from "goeventstore";

// Several writers append all the time, so that each fault meets appends that are under way.
for (const route of ["/elect", "/nodes/leader/kill"]) {
  test(`each confirmed append is stored exactly once after ${route}`, async (t) => {
    const server = await start({ cluster: 3, faults: true });
    t.after(() => server.stop());
    const client = KurrentDBClient.connectionString(server.connectionString);
    t.after(() => client.dispose());

    const writers = [0, 1, 2, 3].map((n) => ({ stream: `order-${n}`, confirmed: /** @type {string[]} */ ([]) }));
    let [writing, retries] = [true, 0];
    t.after(() => (writing = false));
    const running = Promise.all(
      writers.map(async ({ stream, confirmed }) => {
        let event = jsonEvent({ type: "counted", data: {} });
        for (let failed = false; !t.signal.aborted && (writing || failed);) {
          try {
            const streamState = confirmed.length ? BigInt(confirmed.length - 1) : NO_STREAM;
            await client.appendToStream(stream, event, { streamState });
            confirmed.push(event.id);
            [event, failed] = [jsonEvent({ type: "counted", data: {} }), false];
          } catch (error) {
            if (error instanceof WrongExpectedVersionError) throw error; // an event was lost or stored twice
            [failed, retries] = [true, retries + 1];
            await setTimeout(20);
          }
        }
      }),
    );
    const eachConfirmsMore = async () => {
      const goals = writers.map(({ confirmed }) => confirmed.length + 25);
      while (writers.some(({ confirmed }, n) => confirmed.length < goals[n])) {
        await Promise.race([running, setTimeout(5, null, { signal: t.signal })]);
      }
    };

    await eachConfirmsMore();
    const before = await server.fault("/");
    await server.fault(route);
    await eachConfirmsMore();
    writing = false;
    await running;

    const after = await server.fault("/");
    assert.equal(typeof before.leader, "number");
    assert.equal(typeof after.leader, "number");
    assert.notEqual(after.leader, before.leader);
    t.diagnostic(`${writers.flatMap((w) => w.confirmed).length} appends, ${retries} retries`);

    const { address } = after.nodes[Number(after.leader)];
    const reader = KurrentDBClient.connectionString(`kurrentdb://${address}?tls=false`);
    t.after(() => reader.dispose());
    for (const { stream, confirmed } of writers) {
      const stored = [];
      for await (const { event } of reader.readStream(stream)) stored.push(event?.id);
      assert.deepEqual(stored, confirmed);
    }
  });
}
