// The first programs of a user of the official client. The argument is a connection string.
const assert = require("node:assert");
const db = require("@kurrent/kurrentdb-client");

const event = (n) => db.jsonEvent({ type: "counted", data: { n }, metadata: { by: "node" } });

// Returns the numbers in the next count events of an iterator.
async function take(iterator, count, each = () => {}) {
  const numbers = [];
  while (numbers.length < count) {
    const { value } = await iterator.next();
    numbers.push(value.event.data.n);
    await each(value);
  }
  return numbers;
}

async function all(events) {
  const found = [];
  for await (const { event } of events) found.push(event);
  return found;
}

async function main(client) {
  const result = await client.appendToStream("count-1", [event(0), event(1)], { streamState: db.NO_STREAM });
  assert.strictEqual(result.nextExpectedRevision, 1n);
  await assert.rejects(client.appendToStream("count-1", event(9), { streamState: 0n }), db.WrongExpectedVersionError);

  const read = await all(client.readStream("count-1"));
  assert.deepStrictEqual(read.map((e) => [e.revision, e.data.n, e.metadata.by]), [[0n, 0, "node"], [1n, 1, "node"]]);
  const [last] = await all(client.readAll({ direction: db.BACKWARDS, fromPosition: db.END, maxCount: 1 }));
  assert.deepStrictEqual(last.position, result.position);
  await assert.rejects(all(client.readStream("none")), db.StreamNotFoundError);

  const filter = db.streamNameFilter({ prefixes: ["count-"] });
  const subscriptions = [client.subscribeToStream("count-1"), client.subscribeToAll({ filter })];
  const followers = subscriptions.map((s) => s[Symbol.asyncIterator]());
  for (const f of followers) assert.deepStrictEqual(await take(f, 2), [0, 1]);
  await client.appendToStream("count-1", event(2));
  for (const f of followers) assert.deepStrictEqual(await take(f, 1), [2]);
  for (const s of subscriptions) await s.unsubscribe();

  const settings = db.persistentSubscriptionToStreamSettingsFromDefaults({ startFrom: db.START });
  await client.createPersistentSubscriptionToStream("count-1", "workers", settings);
  const group = client.subscribeToPersistentSubscriptionToStream("count-1", "workers");
  const answer = (m) => (m.event.data.n === 1 && !m.retryCount ? group.nack(db.RETRY, "not yet", m) : group.ack(m));
  assert.deepStrictEqual((await take(group[Symbol.asyncIterator](), 4, answer)).sort(), [0, 1, 1, 2]);
  const info = await client.getPersistentSubscriptionToStreamInfo("count-1", "workers");
  assert.strictEqual(info.connections.length, 1);
  await group.unsubscribe();

  await client.tombstoneStream("count-1");
  await assert.rejects(client.appendToStream("count-1", event(3)), db.StreamDeletedError);
}

main(db.KurrentDBClient.connectionString(process.argv[2])).then(() => {
  process.stdout.write("done\n", () => process.exit());
});
