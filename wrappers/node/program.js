"use strict";

/** Returns the path of the program, which is in the optional dependency for this platform. */
exports.program = () => {
  const name = `@goeventstore/${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${name}/eventstore${process.platform === "win32" ? ".exe" : ""}`);
  } catch (cause) {
    const advice = "install goeventstore with its optional dependencies, on Linux, macOS or Windows with x64 or arm64";
    throw new Error(`the package ${name} is missing; ${advice}`, { cause });
  }
};
