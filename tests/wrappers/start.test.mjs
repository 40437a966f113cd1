import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { KurrentDBClient, jsonEvent } from "@kurrent/kurrentdb-client";
import { start } from "goeventstore";

/** @import { TestContext } from "node:test" */

const run = promisify(execFile);

/** @param {TestContext} t */
function directory(t) {
  const name = fs.mkdtempSync(path.join(tmpdir(), "späce 日本 "));
  t.after(() => fs.rmSync(name, { recursive: true }));
  return name;
}

/**
 * Returns a directory with a copy of the package, in which a shell script replaces the program.
 * @param {TestContext} t
 * @param {string} [script] without it, the program's package is missing
 */
function project(t, script) {
  const root = directory(t);
  fs.cpSync("node_modules/goeventstore", path.join(root, "node_modules/goeventstore"), { recursive: true });
  if (script) {
    const platform = path.join(root, `node_modules/@goeventstore/${process.platform}-${process.arch}`);
    fs.mkdirSync(platform, { recursive: true });
    fs.writeFileSync(path.join(platform, "eventstore"), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }
  return root;
}

/** @type {(root: string) => typeof start} */
const startOf = (root) => createRequire(path.join(root, "index.js"))("goeventstore").start;

test("stop waits for the exit and can be repeated, and dispose stops too", async (t) => {
  const db = directory(t); // only one server can have it open
  const first = await start({ db, cluster: undefined, faults: false });
  assert.equal(first.faultsUrl, undefined);
  await assert.rejects(start({ db }), /did not start \(exit code 1\): .*späce 日本/);
  await Promise.all([first.stop(), first.stop()]);
  await first.stop();
  await (await start({ db }))[Symbol.asyncDispose]();
  await (await start({ db })).stop();
});

test("the official client connects with TLS", async (t) => {
  const { TMPDIR } = process.env;
  process.env.TMPDIR = fs.mkdtempSync(path.resolve("tmp-")); // the certificate's path has spaces and non-ASCII letters
  const server = await start({ tls: true }).finally(() => {
    if (TMPDIR) process.env.TMPDIR = TMPDIR;
    else delete process.env.TMPDIR;
  });
  t.after(() => server.stop());
  assert.doesNotMatch(server.connectionString, /tls=false/);
  const client = KurrentDBClient.connectionString(server.connectionString);
  t.after(() => client.dispose());
  const event = jsonEvent({ type: "placed", data: {} });
  await client.appendToStream("order-7", event);
  assert.equal((await client.readStream("order-7").next()).value.event.id, event.id);
});

test("a failed start has the program's message", async () => {
  await assert.rejects(start({ dialect: "nonsense" }), /did not start \(exit code [12]\): .*nonsense/s);
  await assert.rejects(start(/** @type {any} */ ({ noSuchOption: 1 })), /--no-such-option/);
});

test("a start has a time limit, and kills the program", async (t) => {
  await assert.rejects(startOf(project(t, "exec sleep 1000"))({ timeout: 50 }), /not ready after 50 ms/);
});

test("a missing or unusable program is reported", async (t) => {
  await assert.rejects(startOf(project(t))(), /@goeventstore\/.* is missing; install .* optional dependencies/);
  const root = project(t, "true");
  fs.chmodSync(path.join(root, `node_modules/@goeventstore/${process.platform}-${process.arch}/eventstore`), 0o644);
  await assert.rejects(startOf(root)(), { code: "EACCES" });
});

test("a long log is forwarded and does not block the program", async (t) => {
  const flood = "head -c 1000000 /dev/zero >&2";
  const cwd = project(t, `${flood}; echo ready; ${flood}; exec cat`);
  const script = `require("goeventstore").start().then((server) => server.stop())`;
  const { stderr } = await run(process.execPath, ["-e", script], { cwd, maxBuffer: 1 << 22, signal: t.signal });
  assert.equal(stderr.length, 2_000_000);
});

for (const [name, then, signal] of [
  ["forgets to stop it", "", null],
  ["is killed", `process.kill(process.pid, "SIGKILL")`, "SIGKILL"],
]) {
  test(`the server exits with a process that ${name}`, async (t) => {
    const db = directory(t);
    const script = `require("goeventstore").start({ db: process.argv[1] }).then(() => { ${then} })`;
    const parent = spawn(process.execPath, ["-e", script, db], { stdio: "ignore", signal: t.signal });
    assert.deepEqual(await once(parent, "exit"), [signal ? null : 0, signal]);
    let next;
    while (!(next = await start({ db }).catch(() => null))) await setTimeout(20, null, { signal: t.signal });
    await next.stop();
  });
}

test("a refused fault has the server's message", async (t) => {
  const server = await start({ faults: true, timeout: Infinity });
  t.after(() => server.stop());
  await assert.rejects(server.fault("reset"), /must start with \//);
  const route = "/projections/delay?by=nonsense";
  const { error } = /** @type {any} */ (await (await fetch(server.faultsUrl + route, { method: "POST" })).json());
  assert.match(error, /nonsense/);
  await assert.rejects(server.fault(route), { message: `fault ${route}: ${error}` });
  await server.stop();
  await assert.rejects(server.fault("/reset"), /the server has stopped/);

  const plain = await start();
  t.after(() => plain.stop());
  await assert.rejects(plain.fault("/reset"), /faults: true/);
});

test("a fault does not use the global agent, which may have a proxy", async (t) => {
  const server = await start({ faults: true });
  t.after(() => server.stop());
  t.mock.method(http.globalAgent, "createConnection", () => assert.fail("the global agent was used"));
  t.mock.method(globalThis, "fetch", () => assert.fail("fetch was used"));
  assert.equal((await server.fault("/reset")).connectionString, server.connectionString);
});

test("npx runs the program and returns its exit code", async () => {
  assert.match((await run("npx", ["--offline", "goeventstore", "dev", "--help"])).stdout, /--exit-with-stdin/);
  await assert.rejects(run("npx", ["--offline", "goeventstore", "--nonsense"]), { code: 2 });
});

test("the command passes signals on", async (t) => {
  const command = spawn("node_modules/.bin/eventstore", ["dev", "--port=0", "--exit-with-stdin"]);
  t.after(() => command.stdin.destroy());
  assert.match(String(await once(command.stdout, "data")), /^kurrentdb:/);
  command.kill("SIGTERM");
  assert.deepEqual(await once(command, "close"), [0, null]);
});

test("the command dies of Ctrl+C, so that a script stops", async (t) => {
  const server = spawn("node_modules/.bin/eventstore", ["dev", "--port=0", "--exit-with-stdin"]);
  t.after(() => server.stdin.destroy());
  const target = String(await once(server.stdout, "data")).trim();
  const command = spawn("node_modules/.bin/eventstore", ["append", "order-1", "--connect", target]);
  command.stdin.write("{}\n");
  await once(command.stdout, "data");
  command.kill("SIGINT");
  assert.deepEqual(await once(command, "close"), [null, "SIGINT"]);
});

for (const [victim, script] of [
  ["the command", "exec node_modules/.bin/eventstore dev --port=0"],
  ["the shell of npx", "node_modules/.bin/eventstore dev --port=0; exit"],
]) {
  test(`the server exits when ${victim} is killed`, async () => {
    const shell = spawn("sh", ["-c", script]);
    assert.match(String(await once(shell.stdout, "data")), /^kurrentdb:/);
    shell.kill("SIGKILL");
    await once(shell.stdout, "close"); // the server holds it open
  });
}
