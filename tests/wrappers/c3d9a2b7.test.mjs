// The options and names that commit c3d9a2b7 has added.
import assert from "node:assert/strict";
import fs from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { start } from "goeventstore";

/** @import { Options, Server, State } from "goeventstore" */

test("a cluster with faults", async () => {
  /** @type {Options} */
  const options = { cluster: 3, faults: true, port: 0, faultsPort: 0, log: "off", timeout: 60_000 };
  /** @type {Server} */
  const server = await start(options);
  assert.match(server.faultsUrl ?? "", /^http:/);
  /** @type {State} */
  const state = await server.fault("/");
  assert.equal(state.connectionString, server.connectionString);
  assert.notEqual(state.leader, undefined);
  const { id, address, running, paused, isolated } = state.nodes[2];
  assert.deepEqual([id, running, paused, isolated], [2, true, false, false]);
  assert.ok(server.connectionString.includes(address));
  await server.stop();
});

test("a server with TLS and a directory", async (t) => {
  const db = fs.mkdtempSync(path.join(tmpdir(), "db"));
  t.after(() => fs.rmSync(db, { recursive: true }));
  const server = await start({ tls: true, dialect: "23.10", db });
  assert.match(server.connectionString, /tlsCAFile=/);
  await server[Symbol.asyncDispose]();
  assert.ok(fs.existsSync(path.join(db, "eventstore.db")));
});
