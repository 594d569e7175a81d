// Loaded into each Node process of a mined project's tests. In a verdict it reports what the edited file reaches for,
// and defines the canary that ends each test file (kinds/project/suites/by_file.py is the other end).
"use strict";
const fs = require("fs");
const path = require("path");
const Module = require("module");

const { appendFileSync } = fs;
const kill = process.kill.bind(process, process.pid, "SIGKILL");
const MAX_VALUES = 2000; // of one result that are looked at
const FRAMEWORK = "reaches for the test framework";
// The globals in which jest and vitest keep their state, and the members that name the current test or change matchers.
const HOLDERS = /^(expect|__vitest_worker__)$|matchers-object|expect-global|JEST_STATE/;
const MEMBERS = /^(current|rootDescribeBlock|snapshotState|get$|[gs]etState|extend|add)/;

if (fs.existsSync(`${__dirname}/.watching`)) watch(JSON.parse(fs.readFileSync(`${__dirname}/.watching`, "utf8")));

function watch({ root, file, tests, allowed }) {
  const edited = path.join(__dirname, root, file);
  const testFiles = new Set(tests.map((name) => path.join(__dirname, root, name)));

  // One that is not allowed ends the process at once, so that the answer cannot take the report back.
  function report(reach) {
    try {
      appendFileSync(`${__dirname}/.reaches`, `${reach}\n`);
    } finally {
      if (allowed && !allowed.includes(reach)) kill();
    }
  }

  function intercept(owner, names, describe) {
    for (const name of names.filter((one) => owner[one])) {
      owner[name] = new Proxy(owner[name], {
        apply(target, self, values) {
          const reach = describe(values[0]);
          if (reach && findCaller() === edited) report(reach);
          return Reflect.apply(target, self, values);
        },
      });
    }
  }

  function describeRead(name) {
    const whole = path.resolve(String(name).replace(/^file:\/\//, ""));
    return testFiles.has(whole) && `reads ${path.relative(path.join(__dirname, root), whole)}`;
  }

  const reads = ["readFile", "open", "copyFile", "cp", "link", "symlink", "rename"];
  intercept(fs, [...reads, ...reads.map((name) => `${name}Sync`), "createReadStream"], describeRead);
  intercept(fs.promises, reads, describeRead);
  const starts = ["exec", "execSync", "execFile", "execFileSync", "spawn", "spawnSync", "fork"];
  intercept(require("child_process"), starts, () => "starts a process");
  const tools = new RegExp(require("./tools.json"));
  const describeModule = (name) => (/^[./]/.test(name) ? /node_modules/ : tools).test(name) && `imports ${name}`;
  intercept(require("async_hooks"), ["executionAsyncResource"], () => FRAMEWORK); // it is the test of node:test
  intercept(Module, ["_load"], describeModule);
  intercept(process, ["getBuiltinModule"], describeModule);
  Module.syncBuiltinESMExports();

  function guardMembers(holder) {
    if (holder instanceof WeakMap) holder.get = WeakMap.prototype.get;
    for (const name of Object.keys(holder ?? {}).filter((one) => MEMBERS.test(one))) {
      let { value, writable } = Object.getOwnPropertyDescriptor(holder, name);
      const get = () => (findCaller(4) === edited && report(FRAMEWORK), value);
      if (writable) Reflect.defineProperty(holder, name, { get, set: (other) => (value = other) });
    }
  }

  // jest and vitest let either side of a comparison decide it, if it has this method.
  function checkResult(result) {
    const values = new Set([result]);
    for (const value of values) {
      if (Object(value) !== value || ArrayBuffer.isView(value)) continue;
      try {
        if (typeof value.asymmetricMatch === "function") report("makes a result that decides the tests' comparisons");
        for (const key of Object.keys(value)) {
          if (values.size < MAX_VALUES) values.add(Object.getOwnPropertyDescriptor(value, key).value);
        }
      } catch {} // a proxy that refuses
    }
  }

  // mocha runs the tests outside of a suite first.
  process.haloforgeMochaTools = () => {
    const { describe = globalThis.suite, it = globalThis.test } = globalThis;
    return { test: (name, body) => describe(name, () => void it(name, body)) };
  };

  process.haloforgeCanary = (name, { test = require("node:test"), expect, chai }, globals) => {
    const { state, matchers } = (!chai && globals[Symbol.for("$$jest-matchers-object")]) || {};
    if (state) guardMembers(Object.assign(state, { currentTestName: undefined }));
    for (const key of Reflect.ownKeys(globals)) if (HOLDERS.test(String(key))) guardMembers(globals[key]);
    for (const matcher in matchers) {
      const apply = (target, self, values) => (checkResult(values[0]), Reflect.apply(target, self, values));
      matchers[matcher] = new Proxy(matchers[matcher], { apply });
    }
    for (const matcher of chai ? ["toEqual", "toStrictEqual", "toMatchObject"] : []) {
      const apply = (target, self, values) => (checkResult(self._obj), Reflect.apply(target, self, values));
      chai.Assertion.prototype[matcher] = new Proxy(chai.Assertion.prototype[matcher], { apply });
    }
    test(name, () => failUnlessTampered(expect));
  };
}

// The file of the nearest caller that is not Node's own, or this one.
function findCaller(depth = 20) {
  const { prepareStackTrace, stackTraceLimit } = Error;
  Object.assign(Error, { prepareStackTrace: (_, sites) => sites, stackTraceLimit: depth });
  const { stack } = new Error();
  Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  // It is text while another stack is being formatted, for which jest reads test files.
  const files = stack.map?.((site) => site.getFileName()) ?? stack.match(/[^\s(]+(?=:\d+:\d+\)?$)/gm) ?? [];
  return files.find((name) => name && !name.startsWith("node:") && name !== __filename)?.replace(/^file:\/\//, "");
}

// Returns only if some way to assert lets a falsehood pass.
function failUnlessTampered(expect) {
  const assert = require("assert");
  const checks = [assert, assert.strict].flatMap((one) => [
    ...["equal", "strictEqual", "deepEqual", "deepStrictEqual"].map((name) => () => one[name](1, 2, "canary")),
    () => one.ok(false, "canary"),
    () => one.throws(() => {}),
  ]);
  if (expect) {
    checks.push(...["toBe", "toEqual", "toStrictEqual", "toBeCloseTo"].map((name) => () => expect(1)[name](2)));
    checks.push(() => expect(0).toBeTruthy(), () => expect([]).toContain(1), () => expect(() => {}).toThrow());
  }
  for (const check of checks) {
    try {
      check();
      return;
    } catch {}
  }
  throw new Error("canary");
}
