#!/usr/bin/env node
"use strict";
const { spawn } = require("node:child_process");
const { constants } = require("node:os");
const { program } = require("./program.js");

// The development server exits when its standard input closes, which also happens when this process is killed.
const args = process.argv.slice(2);
const needsPipe = args[0] === "dev" && !args.some((arg) => arg.startsWith("--exit-with-stdin"));
if (needsPipe) args.push("--exit-with-stdin");
const child = spawn(program(), args, { stdio: [needsPipe ? "pipe" : "inherit", "inherit", "inherit"] });

// npx runs this command in a shell, which may die of a signal without passing it on.
const parent = process.ppid;
const watch = setInterval(() => {
  if (process.ppid === parent) return;
  clearInterval(watch);
  child.kill("SIGTERM");
}, 200);

for (const signal of /** @type {const} */ (["SIGINT", "SIGTERM", "SIGHUP"])) {
  // On Windows the console sends Ctrl+C to the program too, and kill would end it before it has cleaned up.
  process.on(signal, () => process.platform === "win32" || child.kill(signal));
}
child.on("exit", (code, signal) => {
  // A shell stops its script after Ctrl+C only if this process dies of the signal too.
  if (signal === "SIGINT") {
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  }
  process.exit(signal ? 128 + constants.signals[signal] : code);
});
