"use strict";
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { json } = require("node:stream/consumers");
const { program } = require("./program.js");

/** @type {typeof import("./index.d.ts").start} */
exports.start = async ({ timeout = 60_000, port = 0, ...options } = {}) => {
  const flags = Object.entries({ port, ...options })
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `--${name.replace(/[A-Z]/g, "-$&").toLowerCase()}=${value}`);
  // The server exits when its standard input closes, which also happens when this process is killed.
  const child = spawn(program(), ["dev", "--exit-with-stdin", ...flags], { windowsHide: true });
  await once(child, "spawn");
  const closed = new Promise((resolve) => child.on("close", (code, signal) => resolve(signal ?? `exit code ${code}`)));

  let [stdout, stderr] = ["", ""];
  child.stderr.setEncoding("utf8").on("data", (text) => {
    process.stderr.write(text.replace(/^TCP: .*\n/m, "")); // every server prints that address
    stderr = (stderr + text).slice(-65_536);
  });
  let timer;
  const failure = await new Promise((resolve) => {
    timer = setTimeout(resolve, Math.min(timeout, 2 ** 31 - 1), `not ready after ${timeout} ms`);
    closed.then(resolve);
    child.stdout.setEncoding("utf8").on("data", (text) => {
      if ((stdout += text).split("\n").length > (options.faults ? 2 : 1)) resolve(null);
    });
  });
  clearTimeout(timer);
  if (failure) {
    child.kill("SIGKILL");
    await closed;
    throw new Error(`eventstore dev did not start (${failure}): ${stderr.trim()}`);
  }
  // A forgotten server must not keep this process alive.
  for (const handle of /** @type {any[]} */ ([child, child.stdin, child.stdout, child.stderr])) handle.unref();

  const [connectionString, faultsUrl] = stdout.split("\n");
  const stop = async () => {
    child.stdin.destroy();
    const killer = setTimeout(() => child.kill("SIGKILL"), 10_000);
    await closed;
    clearTimeout(killer);
  };
  const fault = async (/** @type {string} */ path) => {
    if (!faultsUrl) throw new Error(`fault ${path}: start the server with { faults: true }`);
    if (!path.startsWith("/")) throw new Error(`fault ${path}: a route must start with /`);
    if (child.stdin.destroyed) throw new Error(`fault ${path}: the server has stopped`); // its port may have a new owner
    // Unlike fetch and the global agent, a new agent never uses a proxy.
    const [method, agent, signal] = [path === "/" ? "GET" : "POST", new http.Agent(), AbortSignal.timeout(120_000)];
    const [response] = await once(http.request(faultsUrl, { path, method, agent, signal }).end(), "response");
    const body = /** @type {any} */ (await json(response).catch(() => null));
    if (response.statusCode === 200 && body) return body;
    throw new Error(`fault ${path}: ${body?.error ?? `HTTP status ${response.statusCode}`}`);
  };
  return { connectionString, faultsUrl: faultsUrl || undefined, fault, stop, [Symbol.asyncDispose]: stop };
};
