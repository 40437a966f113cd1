// The scenarios of the foreign client. They expect what a real 4.1 server does, even if the package cannot handle it.
// Comments say where the package differs from the official client. Two known defects of the package do not happen
// here:
//
//   - When a catch-up subscription restarts after a lost connection, it delivers live events while it still reads.
//     It then drops the events that it reads after them.
//   - A connection waits forever for the reply to IdentifyClient.
'use strict';

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');

const Long = require('long');

const {
  AccessDeniedError,
  expectedVersion: expected,
  GossipSeed,
  PersistentSubscriptionNakEventAction: nak,
  PersistentSubscriptionSettings,
  positions,
  StreamDeletedError,
  UserCredentials,
  WrongExpectedVersionError,
} = require('node-eventstore-client');

const hardDeleted = '9223372036854775807'; // the last event number of a hard-deleted stream

const scenarios = [];
const scenario = (name, body) => scenarios.push({ name, seconds: 60, body }); // the limit only catches a hang

// Numbers are objects of the package long. num converts small ones.
const num = (n) => {
  assert.ok(Long.isLong(n), `${n} is not a Long`);
  return n.toNumber();
};
const range = (from, to) => Array.from({ length: to - from }, (_, i) => from + i); // to is not included
const down = (from, to) => range(to, from + 1).reverse(); // both are included
const numbersOf = (events) => events.map((e) => num(e.originalEventNumber));
const idsOf = (events) => events.map((e) => e.originalEvent.eventId);

// page checks a page: its status, the numbers of its events, and its position in the stream.
function page(got, want) {
  assert.deepEqual(
    {
      status: got.status,
      numbers: numbersOf(got.events),
      next: got.nextEventNumber.toString(),
      last: got.lastEventNumber.toString(),
      end: got.isEndOfStream,
    },
    { ...want, next: String(want.next), last: String(want.last) },
  );
}

// wrote checks the number of the last event of a write.
const wrote = (result, last) => assert.equal(num(result.nextExpectedVersion), last);

// appended checks that events were written, and that they have a position in the log.
function appended(result, last) {
  wrote(result, last);
  const { commitPosition, preparePosition } = result.logPosition;
  assert.ok(commitPosition.gt(0), `position ${commitPosition}`);
  assert.ok(commitPosition.eq(preparePosition), `positions ${commitPosition} and ${preparePosition}`);
}

// known checks that the events had been stored before. A 4.1 server then returns no positions.
function known(result, last) {
  wrote(result, last);
  assert.equal(result.logPosition.toString(), '-1/-1');
}

const isWrongVersion = (err) => err instanceof WrongExpectedVersionError && err.name === 'WrongExpectedVersionError';
const isStreamDeleted = (err) => err instanceof StreamDeletedError && err.name === 'StreamDeletedError';
const isAccessDenied = (err) => err instanceof AccessDeniedError && err.name === 'AccessDeniedError';
const isNotAuthenticated = (err) => /Not Authenticated/.test(err.message);

scenario('connect', async (s) => {
  const c = await s.connect();
  // The package emits connected after ClientIdentified, and with credentials after Authenticated.
  assert.deepEqual(c.log.packages, { Authenticated: 1, ClientIdentified: 1 });
  assert.deepEqual(c.emitted, ['connected']);

  const anonymous = await s.connect({ defaultUserCredentials: null });
  assert.deepEqual(anonymous.log.packages, { ClientIdentified: 1 });

  const closed = new Promise((resolve) => {
    c.once('closed', resolve);
  });
  c.close();
  await closed;
  await assert.rejects(c.readEvent(s.stream(), 0), /is closed/);
});

scenario('write', async (s) => {
  const c = await s.connect();
  const [any, none, several] = [s.stream('any'), s.stream('none'), s.stream('several')];

  appended(await c.appendToStream(any, expected.any, s.json(0)), 0);
  appended(await c.appendToStream(any, expected.any, s.json(1)), 1);
  appended(await c.appendToStream(any, 1, s.json(2)), 2);
  appended(await c.appendToStream(any, Long.fromNumber(2), s.json(3)), 3);
  appended(await c.appendToStream(any, expected.streamExists, s.json(4)), 4);

  appended(await c.appendToStream(none, expected.noStream, s.json(0)), 0);
  for (const wrong of [expected.noStream, 1, 7]) {
    await assert.rejects(c.appendToStream(none, wrong, s.json(9)), isWrongVersion);
  }
  await assert.rejects(c.appendToStream(s.stream('missing'), 0, s.json(9)), isWrongVersion);
  await assert.rejects(c.appendToStream(s.stream('missing'), expected.streamExists, s.json(9)), isWrongVersion);

  appended(await c.appendToStream(several, expected.noStream, s.many(5)), 4);
  appended(await c.appendToStream(several, 4, s.many(5, 5)), 9);
  wrote(await c.appendToStream(several, 9, []), 9); // a write without events is valid

  page(await c.readStreamEventsForward(none, 0, 10), { status: 'success', numbers: [0], next: 1, last: 0, end: true });
  page(await c.readStreamEventsForward(several, 0, 4096), { status: 'success', numbers: range(0, 10), next: 10, last: 9, end: true });
});

scenario('event fields', async (s) => {
  const c = await s.connect();
  const stream = s.stream('grün-€');
  const bytes = Buffer.from(range(0, 256));
  const text = { text: 'ü€𝄞"\\', list: [1, 2.5, null, true] };
  const before = Date.now();
  const events = [
    s.es.createJsonEventData('00112233-4455-6677-8899-aabbccddeeff', text, { by: 'interop', at: 1 }, 'jsön'),
    s.es.createEventData(crypto.randomUUID(), 'binary', false, bytes, Buffer.from([0, 255])),
    s.es.createEventData(crypto.randomUUID().toUpperCase(), 'empty', false),
    s.es.createEventData(crypto.randomUUID(), 'no json', true, Buffer.from('{')), // the server does not check the JSON
  ];
  appended(await c.appendToStream(stream, expected.noStream, events), 3);

  const check = (got) => {
    for (const [i, e] of got.entries()) {
      const want = events[i];
      assert.equal(e.event.eventStreamId, stream);
      assert.equal(num(e.event.eventNumber), i);
      assert.equal(e.event.eventId, want.eventId.toLowerCase());
      assert.equal(e.event.eventType, want.type);
      assert.equal(e.event.isJson, want.isJson);
      assert.deepEqual(Buffer.from(e.event.data), want.data);
      assert.deepEqual(Buffer.from(e.event.metadata), want.metadata);
      assert.ok(Math.abs(e.event.created.getTime() - before) < 60_000, `created ${e.event.created.toISOString()}`);
      assert.equal(e.event.createdEpoch, e.event.created.getTime());
      assert.equal(e.link, null);
      assert.equal(e.isResolved, false);
    }
  };
  const { events: got } = await c.readStreamEventsForward(stream, 0, 10);
  assert.equal(got.length, events.length);
  check(got);
  assert.deepEqual(JSON.parse(got[0].event.data), text);
  check(await Promise.all(events.map(async (_, i) => (await c.readEvent(stream, i)).event)));

  // Our client must read the same events.
  s.details.stream = stream;
  s.details.events = events.map((e) => ({
    id: e.eventId.toLowerCase(),
    type: e.type,
    json: e.isJson,
    data: e.data.toString('base64'),
    metadata: e.metadata.toString('base64'),
  }));
});

scenario('idempotent writes', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  const [a, b, d] = [s.many(3), s.many(2, 3), s.many(1, 5)];
  appended(await c.appendToStream(stream, expected.noStream, a), 2);
  known(await c.appendToStream(stream, expected.noStream, a), 2);
  known(await c.appendToStream(stream, expected.any, a), 2);
  appended(await c.appendToStream(stream, 2, b), 4);
  known(await c.appendToStream(stream, 2, b), 4);
  known(await c.appendToStream(stream, expected.any, b), 4);
  known(await c.appendToStream(stream, expected.noStream, [...a, ...b]), 4);
  const other = s.many(2);
  await assert.rejects(c.appendToStream(stream, expected.any, [...b, ...d]), isWrongVersion); // events that are stored already, and a new one
  await assert.rejects(c.appendToStream(stream, 2, other), isWrongVersion);
  await assert.rejects(c.appendToStream(stream, 2, [b[0], other[0]]), isWrongVersion);
  const slice = await c.readStreamEventsForward(stream, 0, 10);
  page(slice, { status: 'success', numbers: range(0, 5), next: 5, last: 4, end: true });
  assert.deepEqual(idsOf(slice.events), [...a, ...b].map((e) => e.eventId));
});

scenario('read one event', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  const events = s.many(3);
  await c.appendToStream(stream, expected.noStream, events);
  for (const [at, n] of [[0, 0], [1, 1], [2, 2], [-1, 2]]) {
    const got = await c.readEvent(stream, at);
    assert.equal(got.status, 'success');
    assert.equal(got.stream, stream);
    assert.equal(num(got.eventNumber), at); // the requested number
    assert.equal(num(got.event.event.eventNumber), n);
    assert.equal(got.event.event.eventId, events[n].eventId);
  }
  const missing = await c.readEvent(stream, 3);
  assert.equal(missing.status, 'notFound');
  assert.equal(missing.event, null);
  for (const at of [0, -1]) {
    const none = await c.readEvent(s.stream('missing'), at);
    assert.equal(none.status, 'noStream');
    assert.equal(none.event, null);
  }
});

scenario('read pages', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  const events = s.many(50);
  await c.appendToStream(stream, expected.noStream, events);
  const ok = { status: 'success', last: 49 };
  const forward = async (from, count, want) => page(await c.readStreamEventsForward(stream, from, count), { ...ok, ...want });
  await forward(0, 20, { numbers: range(0, 20), next: 20, end: false });
  await forward(20, 20, { numbers: range(20, 40), next: 40, end: false });
  await forward(40, 20, { numbers: range(40, 50), next: 50, end: true });
  await forward(40, 10, { numbers: range(40, 50), next: 50, end: true });
  await forward(50, 20, { numbers: [], next: 50, end: true });
  await forward(70, 5, { numbers: [], next: 50, end: true });
  await forward(0, 4096, { numbers: range(0, 50), next: 50, end: true });
  const backward = async (from, count, want) => page(await c.readStreamEventsBackward(stream, from, count), { ...ok, ...want });
  await backward(-1, 20, { numbers: down(49, 30), next: 29, end: false });
  await backward(29, 20, { numbers: down(29, 10), next: 9, end: false });
  await backward(9, 20, { numbers: down(9, 0), next: -1, end: true });
  await backward(9, 10, { numbers: down(9, 0), next: -1, end: true });
  await backward(0, 1, { numbers: [0], next: -1, end: true });
  await backward(52, 5, { numbers: [49, 48], next: 47, end: false });
  await backward(70, 3, { numbers: [], next: 49, end: false });

  const all = await c.readStreamEventsForward(stream, 0, 100);
  assert.deepEqual(idsOf(all.events), events.map((e) => e.eventId));
  assert.deepEqual(all.events.map((e) => JSON.parse(e.event.data).n), range(0, 50));
  const back = await c.readStreamEventsBackward(stream, -1, 100);
  assert.deepEqual(idsOf(back.events), idsOf(all.events).reverse());

  const none = { status: 'streamNotFound', numbers: [], next: -1, last: -1, end: true };
  page(await c.readStreamEventsForward(s.stream('missing'), 0, 20), none);
  page(await c.readStreamEventsBackward(s.stream('missing'), -1, 20), none);
});

scenario('soft delete', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  await c.appendToStream(stream, expected.noStream, s.many(3));
  for (const wrong of [1, 3]) {
    await assert.rejects(c.deleteStream(stream, wrong), isWrongVersion);
  }
  const { logPosition } = await c.deleteStream(stream, 2);
  assert.ok(logPosition.commitPosition.gt(0) && logPosition.commitPosition.eq(logPosition.preparePosition), `${logPosition}`);

  const gone = { status: 'streamNotFound', numbers: [], next: -1, last: 2, end: true };
  page(await c.readStreamEventsForward(stream, 0, 10), gone);
  page(await c.readStreamEventsBackward(stream, -1, 10), gone);
  for (const at of [0, -1]) assert.equal((await c.readEvent(stream, at)).status, 'noStream');
  await assert.rejects(c.appendToStream(stream, expected.streamExists, s.json(9)), isStreamDeleted);
  await c.deleteStream(stream, expected.any); // a second time

  appended(await c.appendToStream(stream, expected.noStream, s.json(3)), 3);
  appended(await c.appendToStream(stream, 3, s.json(4)), 4);
  const ok = { status: 'success', last: 4 };
  page(await c.readStreamEventsForward(stream, 0, 10), { ...ok, numbers: [3, 4], next: 5, end: true });
  page(await c.readStreamEventsForward(stream, 0, 2), { ...ok, numbers: [], next: 3, end: false }); // before the first event that is left
  page(await c.readStreamEventsBackward(stream, -1, 10), { ...ok, numbers: [4, 3], next: -1, end: true });
  assert.equal((await c.readEvent(stream, 2)).status, 'notFound');
  assert.equal((await c.readEvent(stream, 3)).status, 'success');

  // This also works with Any.
  await c.deleteStream(stream, 4);
  appended(await c.appendToStream(stream, expected.any, s.many(2, 5)), 6);
});

scenario('delete a missing stream', async (s) => {
  const c = await s.connect();
  await c.deleteStream(s.stream('never'), expected.any);
});

scenario('hard delete', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  await c.appendToStream(stream, expected.noStream, s.many(3));
  const live = s.received();
  const sub = await c.subscribeToStream(stream, false, (_, e) => live.push(e));
  await assert.rejects(c.deleteStream(stream, 1, true), isWrongVersion);
  await c.deleteStream(stream, 2, true);

  const gone = { status: 'streamDeleted', numbers: [], next: -1, last: hardDeleted, end: true };
  page(await c.readStreamEventsForward(stream, 0, 10), gone);
  page(await c.readStreamEventsBackward(stream, -1, 10), gone);
  for (const at of [0, -1]) assert.equal((await c.readEvent(stream, at)).status, 'streamDeleted');
  for (const version of [expected.any, expected.noStream, expected.streamExists, 2]) {
    await assert.rejects(c.appendToStream(stream, version, s.json(9)), isStreamDeleted);
  }
  await assert.rejects(c.deleteStream(stream, expected.any), isStreamDeleted);
  await assert.rejects(c.deleteStream(stream, expected.any, true), isStreamDeleted);

  // Subscribers receive the tombstone, and the subscription does not end.
  const [tombstone] = await live.waitFor(1);
  assert.equal(tombstone.event.eventType, '$streamDeleted');
  assert.equal(tombstone.event.eventNumber.toString(), hardDeleted);
  const again = await c.subscribeToStream(stream, false, () => {});
  assert.equal(again.lastEventNumber.toString(), hardDeleted);
  sub.unsubscribe();
  again.unsubscribe();
  await c.log.saw('SubscriptionDropped', 2);

  const caughtUp = new Promise((_, reject) => {
    c.subscribeToStreamFrom(stream, null, false, () => {}, null, (__, reason, err) => reject(new Error(`${reason}: ${err?.message}`)));
  });
  await assert.rejects(caughtUp, /catchUpError: Stream deleted/);
});

scenario('live subscription', async (s) => {
  const [c, other] = [await s.connect(), await s.connect()];
  const stream = s.stream();
  const [first, second, dropped] = [s.received(), s.received(), s.received()];
  const sub = await c.subscribeToStream(stream, false, (_, e) => first.push(e), (_, reason, err) => dropped.push({ reason, err }));
  assert.equal(num(sub.lastEventNumber), -1); // the stream does not exist yet
  assert.equal(sub.streamId, stream);

  // The subscriber and another connection write in turn.
  const events = s.many(20);
  for (const [i, e] of events.entries()) {
    await (i % 2 ? other : c).appendToStream(stream, i - 1, e);
    await (i % 2 ? c : other).appendToStream(stream + '-2', expected.any, s.json(i)); // events of another stream must not be delivered
  }
  await first.waitFor(20);
  const sub2 = await c.subscribeToStream(stream, true, (_, e) => second.push(e));
  assert.equal(num(sub2.lastEventNumber), 19);
  // Many writes at the same time, some with several events.
  await Promise.all(range(0, 60).map((i) => (i % 2 ? other : c).appendToStream(stream, expected.any, s.many(i % 3 === 0 ? 3 : 1))));
  const total = 20 + 20 * 3 + 40;
  await Promise.all([first.waitFor(total), second.waitFor(total - 20)]);

  const stored = [];
  for (let from = 0; ; ) {
    const slice = await other.readStreamEventsForward(stream, from, 50);
    stored.push(...slice.events);
    if (slice.isEndOfStream) break;
    from = slice.nextEventNumber;
  }
  assert.deepEqual(numbersOf(stored), range(0, total));
  assert.deepEqual(idsOf(stored).slice(0, 20), events.map((e) => e.eventId));
  for (const [got, from] of [[first, 0], [second, 20]]) {
    assert.deepEqual(numbersOf(got.items), range(from, total));
    assert.deepEqual(idsOf(got.items), idsOf(stored).slice(from));
    for (const [i, e] of got.items.entries()) {
      assert.equal(e.originalStreamId, stream);
      assert.ok(i === 0 || e.originalPosition.compareTo(got.items[i - 1].originalPosition) > 0, `position of ${i}`);
    }
  }

  sub.unsubscribe();
  await dropped.waitFor(1);
  assert.equal(dropped.items[0].reason, 'userInitiated');
  await c.log.saw('SubscriptionDropped'); // the reply of the server; the package does not wait for it
  await other.appendToStream(stream, total - 1, s.many(2));
  await second.waitFor(total - 20 + 2);
  assert.equal(first.items.length, total);
  sub2.unsubscribe();
  await c.log.saw('SubscriptionDropped', 2);
  s.details.events = total;
});

scenario('catch-up subscription', async (s) => {
  const [c, other] = [await s.connect(), await s.connect()];
  const stream = s.stream();
  await other.appendToStream(stream, expected.noStream, s.many(60));

  const follow = (checkpoint, from = stream) => {
    const f = { events: s.received(), dropped: s.received() };
    f.live = new Promise((resolve, reject) => {
      f.sub = c.subscribeToStreamFrom(
        from,
        checkpoint,
        false,
        (_, e) => f.events.push(e),
        () => resolve(f.events.items.length),
        (_, reason, err) => {
          f.dropped.push(reason);
          reject(err ?? new Error(reason));
        },
        null,
        20,
      );
    });
    f.live.catch(() => {}); // the error is checked below
    return f;
  };
  const later = s.stream('later');
  const followers = [
    [follow(null), 0],
    [follow(29), 30],
    [follow(Long.fromNumber(58)), 59],
    [follow(59), 60],
    [follow(0), 1],
  ];
  const fromNothing = follow(null, later);
  // Another connection writes while the subscriptions catch up.
  for (const i of range(60, 100)) await other.appendToStream(stream, i - 1, s.json(i));
  const atStart = await Promise.all(followers.map(([f]) => f.live)); // liveProcessingStarted was called
  await fromNothing.live;
  for (const i of range(100, 120)) {
    await (i % 2 ? c : other).appendToStream(stream, i - 1, s.json(i));
    await other.appendToStream(later, i - 101, s.json(i));
  }
  for (const [f, from] of followers) {
    await f.events.waitFor(120 - from);
    assert.deepEqual(numbersOf(f.events.items), range(from, 120));
    assert.deepEqual(f.events.items.map((e) => JSON.parse(e.event.data).n), range(from, 120));
  }
  await fromNothing.events.waitFor(20);
  assert.deepEqual(numbersOf(fromNothing.events.items), range(0, 20));

  const [[stopped], [goesOn]] = followers;
  stopped.sub.stop();
  await stopped.dropped.waitFor(1);
  assert.deepEqual(stopped.dropped.items, ['userInitiated']);
  await c.log.saw('SubscriptionDropped');
  await other.appendToStream(stream, 119, s.json(120));
  await followers[1][0].events.waitFor(91);
  assert.equal(goesOn.events.items.length, 91);
  assert.equal(stopped.events.items.length, 120);
  s.details.whenLive = atStart; // how many events each subscription had then
});

scenario('persistent subscription', async (s) => {
  const [c, other] = [await s.connect(), await s.connect()];
  const stream = s.stream();
  await other.appendToStream(stream, expected.noStream, s.many(20));
  const settings = PersistentSubscriptionSettings.create();
  settings.startFrom = Long.ZERO;
  assert.equal((await c.createPersistentSubscription(stream, 'g', settings)).status, 'success');
  await assert.rejects(c.createPersistentSubscription(stream, 'g', settings), /already exists/);
  await assert.rejects(c.connectToPersistentSubscription(stream, 'nope', () => {}), /Subscription not found/);

  const [got, dropped] = [s.received(), s.received()];
  const sub = await c.connectToPersistentSubscription(
    stream, 'g', (_, e) => got.push(e), (_, reason) => dropped.push(reason), null, 5, false,
  );
  // Up to five messages are in flight. One of them is retried, one parked and one skipped.
  await got.waitFor(5);
  const first = new Set();
  for (let i = 0; i < 21; i++) {
    if (got.items.length <= i) await got.waitFor(i + 1);
    const e = got.items[i];
    const n = num(e.originalEventNumber);
    assert.ok(got.items.length <= i + 5, `${got.items.length} messages with ${i} done`);
    if (n === 3 && !first.has(n)) sub.fail(e, nak.Retry, 'once more');
    else if (n === 7) sub.fail(e, nak.Park, 'not now');
    else if (n === 9) sub.fail(e, nak.Skip, 'never');
    else sub.acknowledge(e);
    first.add(n);
  }
  assert.deepEqual(numbersOf(got.items).filter((n) => n !== 3), range(0, 20).filter((n) => n !== 3));
  assert.equal(numbersOf(got.items).filter((n) => n === 3).length, 2);

  await other.appendToStream(stream, 19, s.many(2, 20));
  await got.waitFor(23);
  assert.deepEqual(numbersOf(got.items.slice(21)), [20, 21]);
  sub.acknowledge(got.items.slice(21));
  let parked;
  do {
    parked = await c.readStreamEventsForward(`$persistentsubscription-${stream}::g-parked`, 0, 10, true);
  } while (parked.status === 'streamNotFound'); // there is no notice when it is written
  assert.deepEqual(parked.events.map((e) => num(e.event.eventNumber)), [7]);
  assert.match(String(parked.events[0].link.metadata), /not now/);

  sub.stop();
  await dropped.waitFor(1);
  assert.deepEqual(dropped.items, ['userInitiated']);
  await c.log.saw('SubscriptionDropped', 2); // one of them is for the group that does not exist
  const gone = s.received();
  await other.connectToPersistentSubscription(stream, 'g', () => {}, (_, reason) => gone.push(reason));
  assert.equal((await c.deletePersistentSubscription(stream, 'g')).status, 'success');
  await gone.waitFor(1);
  s.details.messages = got.items.length;
});

scenario('metadata', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  assert.equal(num((await c.getStreamMetadataRaw(stream)).metastreamVersion), -1);
  appended(await c.appendToStream(stream, expected.noStream, s.many(5)), 4);
  let m = await c.getStreamMetadataRaw(stream); // the stream exists: success without an event
  assert.deepEqual([num(m.metastreamVersion), m.streamMetadata, m.isStreamDeleted], [-1, null, false]);

  appended(await c.setStreamMetadataRaw(stream, -1, { $maxCount: 2, owner: 'Ada' }), 0);
  await assert.rejects(c.setStreamMetadataRaw(stream, -1, {}), isWrongVersion);
  m = await c.getStreamMetadataRaw(stream);
  assert.deepEqual([num(m.metastreamVersion), m.streamMetadata], [0, { $maxCount: 2, owner: 'Ada' }]);
  page(await c.readStreamEventsForward(stream, 0, 2), { status: 'success', numbers: [], next: 3, last: 4, end: false });
  page(await c.readStreamEventsForward(stream, 3, 10), { status: 'success', numbers: [3, 4], next: 5, last: 4, end: true });
  page(await c.readStreamEventsBackward(stream, -1, 10), { status: 'success', numbers: [4, 3], next: -1, last: 4, end: true });
  assert.equal((await c.readEvent(stream, 2)).status, 'notFound');

  appended(await c.setStreamMetadataRaw(stream, 0, { $acl: { $r: '$admins', $w: '$all' } }), 1);
  const anonymous = await s.connect({ defaultUserCredentials: null });
  await assert.rejects(anonymous.readEvent(stream, 0), isAccessDenied);
  await assert.rejects(anonymous.readStreamEventsForward(stream, 0, 1), isAccessDenied);
  appended(await anonymous.appendToStream(stream, 4, s.json(5)), 5);
  assert.equal((await c.readEvent(stream, 0)).status, 'success', 'all events are visible again');
});

scenario('transaction', async (s) => {
  const c = await s.connect();
  const stream = s.stream();
  const tx = await c.startTransaction(stream, expected.noStream);
  await tx.write(s.many(2));
  appended(await c.appendToStream(s.stream('between'), expected.any, s.json(0)), 0);
  await tx.write(s.many(1, 2));
  assert.equal((await c.readEvent(stream, 0)).status, 'noStream', 'no event is visible before the commit');
  wrote(await tx.commit(), 2);
  page(await c.readStreamEventsForward(stream, 0, 10), { status: 'success', numbers: [0, 1, 2], next: 3, last: 2, end: true });

  const late = await c.startTransaction(stream, expected.noStream);
  await late.write(s.many(1));
  await assert.rejects(late.commit(), isWrongVersion);
});

scenario('read all', async (s) => {
  const c = await s.connect();
  const [a, b] = [s.stream('a'), s.stream('b')];
  const mine = (events) => events.filter((e) => [a, b].includes(e.originalStreamId)).map((e) => `${e.originalEventNumber}@${e.originalStreamId}`);
  const first = await c.appendToStream(a, expected.noStream, s.json(0));
  appended(first, 0);
  appended(await c.appendToStream(b, expected.noStream, s.many(2)), 1);
  appended(await c.appendToStream(a, 0, s.json(1)), 1);
  const want = [`0@${a}`, `0@${b}`, `1@${b}`, `1@${a}`];

  for (const count of [1, 3, 4096]) {
    const forward = [];
    let slice = await c.readAllEventsForward(first.logPosition, count, false);
    for (; !slice.isEndOfStream; slice = await c.readAllEventsForward(slice.nextPosition, count, false)) forward.push(...mine(slice.events));
    assert.deepEqual(forward, want);
    const backward = [];
    let back = await c.readAllEventsBackward(positions.end, count, false);
    for (; backward.length < want.length && !back.isEndOfStream; back = await c.readAllEventsBackward(back.nextPosition, count, false)) {
      backward.push(...mine(back.events));
    }
    assert.deepEqual(backward, want.slice().reverse());
  }
  const anonymous = await s.connect({ defaultUserCredentials: null });
  await assert.rejects(anonymous.readAllEventsForward(first.logPosition, 1, false), isAccessDenied);
});

scenario('wrong password', async (s) => {
  const wrong = new UserCredentials(s.server.login, 'not-' + s.server.password);
  const c = await s.connect();
  const stream = s.stream();
  appended(await c.appendToStream(stream, expected.noStream, s.json(0)), 0);

  // With wrong credentials, only this request is refused. The package has no type for this error.
  await assert.rejects(c.readEvent(stream, 0, false, wrong), isNotAuthenticated);
  await assert.rejects(c.readStreamEventsForward(stream, 0, 1, false, wrong), isNotAuthenticated);
  await assert.rejects(c.appendToStream(stream, 0, s.json(1), wrong), isNotAuthenticated);
  await assert.rejects(c.deleteStream(stream, 0, false, wrong), isNotAuthenticated);
  await assert.rejects(c.subscribeToStream(stream, false, () => {}, null, wrong), isNotAuthenticated);
  assert.equal((await c.readEvent(stream, 0)).status, 'success');

  // With wrong default credentials, the connection opens, and requests without their own credentials are refused.
  const bad = await s.connect({ defaultUserCredentials: wrong });
  assert.deepEqual(bad.log.packages, { NotAuthenticated: 1, ClientIdentified: 1 });
  await assert.rejects(bad.readEvent(stream, 0), isNotAuthenticated);
  await assert.rejects(bad.appendToStream(stream, 0, s.json(1)), isNotAuthenticated);
  await assert.rejects(bad.subscribeToStream(stream, false, () => {}), isNotAuthenticated);
  assert.equal((await bad.readEvent(stream, 0, false, s.credentials)).status, 'success');
  appended(await bad.appendToStream(stream, 0, s.json(1), s.credentials), 1);

  const nobody = await s.connect({ defaultUserCredentials: new UserCredentials('nobody-' + stream, 'x') });
  await assert.rejects(nobody.readEvent(stream, 0), isNotAuthenticated);
  // The package does not emit the event authenticationFailed.
  s.details.authenticationFailed = bad.emitted.includes('authenticationFailed');
});

scenario('reconnect', async (s) => {
  // A request that is lost with its connection is sent again on the next one, as in the official 4.x client.
  const [c, other] = [await s.connect(), await s.connect()];
  const stream = s.stream();
  const [witness, live, dropped, caughtUp, events] = [s.received(), s.received(), s.received(), s.received(), s.received()];
  await other.subscribeToStream(stream, false, (_, e) => witness.push(e));
  await c.subscribeToStream(stream, false, (_, e) => live.push(e), (_, reason) => dropped.push(reason));
  c.subscribeToStreamFrom(stream, null, false, (_, e) => events.push(e), () => caughtUp.push('live'));
  await caughtUp.waitFor(1);
  appended(await c.appendToStream(stream, expected.noStream, s.json(0)), 0);

  // Twenty writes are stored, but the connections are cut before their replies arrive.
  await s.ask('lose the replies to writes');
  const lost = s.many(20, 1);
  const writes = Promise.all(lost.map((e) => c.appendToStream(stream, expected.any, e)));
  await witness.waitFor(21);
  await live.waitFor(21);
  const reconnected = new Promise((resolve) => {
    c.once('connected', resolve);
  });
  await s.ask('cut all connections');
  await reconnected;
  assert.deepEqual(c.emitted, ['connected', 'disconnected', 'reconnecting', 'connected']);
  // Subscriptions end with their connection. Only catch-up subscriptions start again.
  await dropped.waitFor(1);
  assert.deepEqual(dropped.items, ['connectionClosed']);
  await caughtUp.waitFor(2);

  for (const [i, result] of (await writes).entries()) known(result, i + 1);
  appended(await c.appendToStream(stream, 20, s.json(21)), 21);
  const slice = await c.readStreamEventsForward(stream, 0, 50);
  page(slice, { status: 'success', numbers: range(0, 22), next: 22, last: 21, end: true });
  assert.deepEqual(idsOf(slice.events).slice(1, 21), lost.map((e) => e.eventId));
  await events.waitFor(22);
  assert.deepEqual(numbersOf(events.items), range(0, 22));
  s.details.emitted = c.emitted;
});

scenario('pipelined writes', async (s) => {
  const c = await s.connect();
  const [any, exact] = [s.stream('any'), s.stream('exact')];
  // The replies are in the order of the calls, because a server handles the writes of a connection in order.
  const results = await Promise.all(range(0, 200).map((i) => c.appendToStream(any, expected.any, s.json(i))));
  for (const [i, result] of results.entries()) appended(result, i);
  for (const [i, result] of (await Promise.all(range(0, 200).map((n) => c.appendToStream(exact, n - 1, s.json(n))))).entries()) {
    appended(result, i);
  }
  for (const stream of [any, exact]) {
    const slice = await c.readStreamEventsForward(stream, 0, 300);
    page(slice, { status: 'success', numbers: range(0, 200), next: 200, last: 199, end: true });
    assert.deepEqual(slice.events.map((e) => JSON.parse(e.event.data).n), range(0, 200));
  }
  const reads = await Promise.all(range(0, 200).map((i) => c.readEvent(any, i)));
  assert.deepEqual(reads.map((r) => num(r.event.event.eventNumber)), range(0, 200));
});

scenario('large event', async (s) => {
  const [c, other] = [await s.connect(), await s.connect()];
  const stream = s.stream();
  const live = s.received();
  await other.subscribeToStream(stream, false, (_, e) => live.push(e));
  const data = randomBytes(1 << 20);
  const metadata = randomBytes(1 << 16);
  const event = s.es.createEventData(crypto.randomUUID(), 'large', false, data, metadata);
  appended(await c.appendToStream(stream, expected.noStream, [event]), 0);
  appended(await c.appendToStream(stream, 0, s.json(1)), 1); // the connection is still open
  const read = (await other.readEvent(stream, 0)).event;
  const [first] = (await c.readStreamEventsForward(stream, 0, 10)).events;
  await live.waitFor(2);
  for (const e of [read, first, live.items[0]]) {
    assert.equal(e.event.eventId, event.eventId);
    assert.ok(data.equals(e.event.data) && metadata.equals(e.event.metadata), 'the event that was read differs from the one that was written');
  }
  s.details.bytes = data.length + metadata.length;
});

scenario('idle', async (s) => {
  // One connection sends heartbeats (after 750 ms by default, and at least 1.5 s apart). The other one only answers
  // those of the server, which sends one after two to four seconds without data.
  const asking = await s.connect({ heartbeatTimeout: 1500 });
  const asked = await s.connect({ heartbeatInterval: 60_000 });
  const stream = s.stream();
  const live = s.received();
  await asked.subscribeToStream(stream, false, (_, e) => live.push(e));
  await new Promise((resolve) => {
    setTimeout(resolve, 6000);
  });
  await asking.log.saw('HeartbeatResponseCommand', 2);
  await asked.log.saw('HeartbeatRequestCommand');
  s.details.answers = asking.log.count('HeartbeatResponseCommand');
  s.details.requests = asked.log.count('HeartbeatRequestCommand');
  for (const [i, c] of [asking, asked].entries()) {
    assert.deepEqual(c.emitted, ['connected']);
    appended(await c.appendToStream(stream, i - 1, s.json(i)), i);
  }
  await live.waitFor(2);
});

// restarts appends and follows while the caller restarts both sides. Each event must be stored and delivered once.
async function restarts(s) {
  const c = await s.connect({ maxReconnections: -1, maxRetries: -1, failOnNoServerResponse: false });
  const streams = range(0, 4).map(() => s.stream());
  const got = s.received();
  // It subscribes again by itself, because of the first defect at the top of this file.
  const follow = () => {
    let dropped = false;
    const appeared = (_, e) => void (dropped || got.push(e));
    const sub = c.subscribeToStreamFrom(streams[0], got.items.at(-1)?.originalEventNumber ?? null, false, appeared, null, (_, reason) => {
      if (dropped || finished) return;
      dropped = true;
      if (reason === 'userInitiated') s.fail(new Error('an application would not subscribe again after userInitiated'));
      sub.stop();
      follow();
    });
  };
  let [stopping, finished, progress] = [false, false, s.received()];
  follow();
  const writers = streams.map(async (stream, w) => {
    let n = 0;
    for (; !stopping; n++) {
      wrote(await c.appendToStream(stream, w % 2 ? n - 1 : expected.any, s.json(n)), n);
      progress.push(n);
    }
    return n;
  });
  for (const what of ['restart the server', 'restart the gateway', 'cut all connections', 'restart the server']) {
    await (progress = s.received()).waitFor(20);
    await s.ask(what);
  }
  await (progress = s.received()).waitFor(20);
  stopping = true;
  const counts = await Promise.all(writers);
  for (const [w, stream] of streams.entries()) {
    assert.equal(num((await c.readEvent(stream, -1)).event.originalEventNumber), counts[w] - 1);
  }
  await got.waitFor(counts[0]);
  finished = true;
  assert.deepEqual(got.items.map((e) => JSON.parse(e.event.data).n), range(0, counts[0]));
  c.log.problems.length = 0; // the package logs each lost connection
  s.details = { counts, connections: c.emitted.filter((name) => name === 'connected').length };
}

async function noTransactions(s) {
  const c = await s.connect();
  await assert.rejects(c.startTransaction(s.stream(), expected.noStream), /invalid ?transaction|Unexpected OperationResult/i);
}

async function discovery(s) {
  const { host, gossip } = s.server;
  for (const target of [`discover://${host}:${gossip}`, [new GossipSeed({ host, port: Number(gossip) })]]) {
    const c = await s.connect({}, target);
    const stream = s.stream();
    await c.appendToStream(stream, expected.noStream, [s.json(1)]);
    assert.equal((await c.readStreamEventsForward(stream, 0, 10)).events.length, 1);
  }
}

// These scenarios are only for the gateway.
const gatewayScenarios = [
  { name: 'restarts', seconds: 120, body: restarts },
  { name: 'discovery', seconds: 60, body: discovery },
  { name: 'no transactions', seconds: 60, body: noTransactions },
];

// These scenarios show that the test of the script finds errors.
const selftests = [
  { name: 'selftest-ok', seconds: 30, body: async () => {} },
  { name: 'selftest-fail', seconds: 30, body: async () => assert.equal(1, 2, 'one is not two') },
  { name: 'selftest-late', seconds: 0.1, body: () => new Promise(() => {}) },
  { name: 'selftest-stray', seconds: 30, body: () => new Promise(() => setImmediate(() => { throw new Error('unhandled error'); })) },
  { name: 'selftest-exit', seconds: 30, body: () => process.exit(0) },
  { name: 'selftest-crash', seconds: 30, body: () => process.kill(process.pid, 'SIGKILL') },
  { name: 'selftest-stuck', seconds: 1, body: () => { for (;;); } },
];

module.exports = { scenarios, gatewayScenarios, selftests };
