// Keeps jest or vitest loaded between mining's trials, because loading takes longer than most test files.
// `node warm.cjs RUNNER ENTRY`; a job is a list of the runner's arguments. `WorkspaceServer.rerun` is the other end.
"use strict";
const fs = require("fs");
const { createRequire } = require("module");
const { pathToFileURL } = require("url");

const MAX_RUNS = 40; // each leaks some memory
const [runner, entry] = process.argv.slice(2);
const load = createRequire(entry);

async function run(words) {
  if (runner === "jest") return load("..").run([...words.filter((word) => !/^--force-?exit/i.test(word)), "--no-forceExit"]);
  const { parseCLI, startVitest } = await import(pathToFileURL(load.resolve("vitest/node")));
  const { filter, options } = parseCLI(["vitest", ...words]);
  await (await startVitest("test", filter, options))?.close();
}

async function serve() {
  const control = fs.openSync(`${__dirname}/.control`, "r");
  const status = fs.openSync(`${__dirname}/.status`, "w");
  for (let runs = 0; runs < MAX_RUNS; runs++) {
    fs.writeSync(status, "ready\n");
    fs.readSync(control, Buffer.alloc(1));
    await run(JSON.parse(fs.readFileSync(`${__dirname}/.job`, "utf8")));
  }
}

serve().finally(() => process.exit());
