// Runs answer.js, then tests.js, and prints the proof that verifiers/harness.py wants if the tests passed.
//
// They passed if, when the process ends, their last statement has run, nothing of theirs is left waiting (a test, a
// timer, a promise), no check has failed even if its error was caught, and nothing was thrown and left uncaught.
//
// The answer runs in a scope of its own, and the tests get only the names that the settings list. They have their own
// `console`, `process` and `require`. What they compare with is locked before the answer runs, and the files are gone.
"use strict";
const settings = SETTINGS;
const fs = require("fs");
const { compileFunction } = require("vm");
const { apply, defineProperty, getOwnPropertyDescriptor, getPrototypeOf, ownKeys } = Reflect;
const { writeSync } = fs;

const nonce = BigInt("0x" + fs.readFileSync(0, "latin1"));
const [answerText, testsText] = ["answer.js", "tests.js"].map((name) => fs.readFileSync(name, "utf8"));
const makeJest = settings.jest && loadPrivately(["./jest.js"])["./jest.js"];
for (const name of fs.readdirSync(".")) if (/\.[jt]s$/.test(name)) fs.unlinkSync(name);

// The tests' own copies of modules: an answer that requires one gets another.
function loadPrivately(names) {
  const loaded = Object.fromEntries(names.map((name) => [name, require(name)]));
  for (const name of Object.keys(require.cache)) delete require.cache[name];
  module.children.length = 0;
  return loaded;
}

const proof = (() => {
  const word = (n) => BigInt.asUintN(64, n);
  let x = word((nonce ^ BigInt(settings.key)) + 0x9e3779b97f4a7c15n);
  x = word((x ^ (x >> 30n)) * 0xbf58476d1ce4e5b9n);
  x = word((x ^ (x >> 27n)) * 0x94d049bb133111ebn);
  return `\n${(x ^ (x >> 31n)).toString(16).padStart(16, "0")}`; // no Buffer: these share their memory
})();

let isDone = false;
let hasFailed = false;
let checks = 0;
let waiting = 0;

// See milestones.py. A milestone that must be reached counts as waiting until it is.
const milestones = { __proto__: null };
let reached = "";

function reachMilestone(number) {
  if (milestones[number] === "awaited") waiting--;
  if (milestones[number] !== "reached") reached += ` ${number}`;
  milestones[number] = "reached";
}

function awaitMilestone(number) {
  if (milestones[number]) return;
  milestones[number] = "awaited";
  waiting++;
}

// Nothing that exists can be replaced; new methods may be added, as some tasks ask. Locking all of it takes a tenth of
// Node's start, so where tests are plain statements it is what they and this file name, and what is called implicitly.
const isPlain = !settings.awaits && !settings.usesRunner && !/setTimeout|setImmediate/.test(testsText);
const locksAll = !isPlain || makeJest || settings.packages.length;
const named = new Set(`${testsText} toString valueOf join next then forEach startsWith replace`.match(/\w+/g));

// What the tests replace themselves, such as Math.random, stays open.
const replaced = settings.replaced.map(([path, name]) => [
  path.split(".").reduce((at, key) => at?.[key], globalThis),
  name,
]);
const isReplaced = (object, key) =>
  replaced.some(([owner, name]) => owner === object && (name ? name === key : named.has(key)));

function lock(object) {
  for (const key of ownKeys(object)) {
    if (key === "constructor" || (!locksAll && typeof key === "string" && !named.has(key))) continue;
    if (isReplaced(object, key)) continue;
    const isValue = "value" in getOwnPropertyDescriptor(object, key);
    defineProperty(object, key, isValue ? { writable: false, configurable: false } : { configurable: false });
  }
}

function fix(object, key, value) {
  if (!isReplaced(object, key)) defineProperty(object, key, { value, writable: false, configurable: false });
}

// Unlike with `fix`, objects that inherit the property can still be given one of their own.
function fixInherited(prototype, key) {
  const fixed = prototype[key];
  defineProperty(prototype, key, {
    configurable: false,
    get: () => fixed,
    set(value) {
      if (this !== prototype)
        defineProperty(this, key, { value, writable: true, enumerable: true, configurable: true });
    },
  });
}

function lockBuiltins() {
  const types = [Array, String, Number, Boolean, BigInt, Map, Set, Date, Promise];
  if (makeJest) types.push(WeakMap, WeakSet, ArrayBuffer, DataView, URL);
  const others = [Object, JSON, Math, Reflect, Symbol, RegExp, Error, Function];
  for (const type of types) lock(type.prototype);
  for (const one of [...types, ...others.slice(0, 4)]) lock(one);
  for (const iterable of [[], new Map(), new Set()]) lock(getPrototypeOf(iterable[Symbol.iterator]()));
  for (const key of ["call", "apply", "bind"]) fix(Function.prototype, key, Function.prototype[key]);
  fix(RegExp.prototype, "test", RegExp.prototype.test);
  for (const name of ["JSON", "Math", "Reflect", "isNaN", "isFinite", "parseInt", "parseFloat"])
    fix(globalThis, name, globalThis[name]);
  for (const type of [...types, Object, Symbol, RegExp, Error]) fix(globalThis, type.name, type);
  for (const prototype of [Object.prototype, Array.prototype]) fixInherited(prototype, "toJSON");
  if (!makeJest) return;
  for (const key of ["toString", "hasOwnProperty"]) fixInherited(Object.prototype, key);
  fix(RegExp.prototype, "exec", RegExp.prototype.exec);
  defineProperty(getPrototypeOf(Uint8Array.prototype), "byteLength", { configurable: false });
  fix(globalThis, "Proxy", Proxy);
  fix(globalThis, "Function", Function);
}

function watchProcess() {
  const { emit, reallyExit } = process;
  fix(process, "emit", function (event, ...rest) {
    if (event === "uncaughtExceptionMonitor" || event === "unhandledRejection") hasFailed = true;
    if (event === "exit" && isDone && !hasFailed && !waiting && (checks || !settings.mustAssert)) {
      writeSync(1, `${proof}${reached}\n`);
      reallyExit(rest[0]);
    }
    return apply(emit, this, [event, ...rest]);
  });
  fix(process, "_fatalException", process._fatalException);
}

// A promise that the tests wait for, by `await` or `then`, must settle.
function watchPromises() {
  const { captureStackTrace } = Error;
  const ofTheTests = new WeakSet();
  const [add, remove] = [ofTheTests.add.bind(ofTheTests), ofTheTests.delete.bind(ofTheTests)];
  fix(Error, "prepareStackTrace", Error.prepareStackTrace);
  fix(Error, "stackTraceLimit", Error.stackTraceLimit);
  require("v8").promiseHooks.createHook({
    init(promise, parent) {
      if (!parent) return;
      const place = { __proto__: null };
      captureStackTrace(place);
      const [tests, answer] = [place.stack.indexOf("tests.js:"), place.stack.indexOf("answer.js:")];
      const frames = place.stack
        .slice(0, tests)
        .split("\n")
        .filter((line) => line.includes("node:"));
      if (tests < 0 || (answer >= 0 && answer < tests) || frames.length) return;
      add(promise);
      waiting++;
    },
    settled(promise) {
      if (remove(promise)) waiting--;
    },
  });
}

// `run`, of which a failure is remembered, and a promise is waited for.
function watched(run, before = () => {}) {
  return function (...given) {
    before();
    try {
      const result = apply(run, this, given);
      if (typeof result?.then === "function") {
        waiting++;
        Promise.resolve(result).then(
          () => waiting--,
          () => (waiting--, (hasFailed = true)),
        );
      }
      return result;
    } catch (error) {
      hasFailed = true;
      throw error;
    }
  };
}

// Returns whether `run` throws, as `test.failing` demands. Its failed checks are forgotten.
async function mustFail(run) {
  const hadFailed = hasFailed;
  try {
    await run();
    return false;
  } catch {
    hasFailed = hadFailed;
    return true;
  }
}

function guardAssert(real, strict) {
  const guarded = watched(real, () => checks++);
  for (const [name, value] of Object.entries(real)) {
    guarded[name] = typeof value === "function" && /^[a-z]/.test(name) ? watched(value, () => checks++) : value;
  }
  return Object.assign(guarded, { strict: strict ?? guarded });
}

// `test`, `it` or a subtest: its function must return, or call its callback, without an error.
function guardTest(define) {
  const guarded = function (...given) {
    const at = given.findIndex((one) => typeof one === "function");
    if (at >= 0 && !given.some((one) => one?.skip || one?.todo)) given[at] = guardBodyOfTest(given[at]);
    return apply(define, this, given);
  };
  return Object.assign(guarded, { skip: define.skip, todo: define.todo, only: guarded });
}

function guardBodyOfTest(body) {
  const run = watched(body);
  const guardContext = (context) => {
    context.test = guardTest(context.test.bind(context));
    if (context.assert) defineProperty(context, "assert", { value: guardContextAssert(context.assert) });
    return context;
  };
  waiting++;
  if (body.length > 1) {
    return (context, done) => {
      const end = (error) => {
        if (error) hasFailed = true;
        else waiting--;
        done(error);
      };
      return apply(run, context, [guardContext(context), end]);
    };
  }
  return (context) => {
    const result = apply(run, context, [guardContext(context)]);
    waiting--;
    return result;
  };
}

function guardContextAssert(real) {
  return Object.fromEntries(Object.keys(real).map((name) => [name, watched(real[name].bind(real), () => checks++)]));
}

function guardRunner(real) {
  const guardBody =
    (define) =>
    (...given) =>
      define(...given.map((one) => (typeof one === "function" ? watched(one) : one)));
  const test = Object.assign(guardTest(real), { mock: real.mock, it: guardTest(real.it) });
  for (const name of ["before", "after", "beforeEach", "afterEach"]) test[name] = guardBody(real[name]);
  const describe = Object.assign(guardBody(real.describe), { skip: real.describe.skip, todo: real.describe.todo });
  return Object.assign(test, { test, describe, suite: describe });
}

function guardTimers() {
  const { setTimeout, setImmediate, clearTimeout } = globalThis;
  const running = new Set();
  const end = (timer) => running.delete(timer) && waiting--;
  const guard =
    (start) =>
    (callback, ...rest) => {
      const timer = start(
        (...given) => {
          end(timer);
          watched(callback)(...given);
        },
        ...rest,
      );
      running.add(timer);
      waiting++;
      return timer;
    };
  const clear = (timer) => {
    end(timer);
    clearTimeout(timer);
  };
  return { setTimeout: guard(setTimeout), setImmediate: guard(setImmediate), clearTimeout: clear };
}

function makeWorldOfTests() {
  const { exit } = process;
  const shared = console;
  const setExitCode = (code) => {
    if (code) hasFailed = true;
    process.exitCode = code;
  };
  const endTests = (code = process.exitCode) => {
    setExitCode(code);
    isDone = true;
    apply(exit, process, [code]);
  };
  const ownProcess = Object.create(process, {
    exit: { value: endTests },
    exitCode: { get: () => process.exitCode, set: setExitCode },
  });
  const assertion = watched(
    (isTrue, ...words) => {
      if (!isTrue) throw new Error(["Assertion failed", ...words].join(" "));
    },
    () => checks++,
  );
  // What else the tests assign reaches the answer, as they may want to catch what it prints.
  const ownConsole = new Proxy(
    { __proto__: null },
    {
      get: (_, name) => (name === "assert" ? assertion : shared[name]),
      set: (_, name, value) => Reflect.set(shared, name, value),
      getOwnPropertyDescriptor: (_, name) => getOwnPropertyDescriptor(shared, name),
      defineProperty: (_, name, description) => defineProperty(shared, name, description),
    },
  );
  const mocksProcess = replaced.some(([owner, name]) => owner === process && name !== "exitCode");
  const modules = { __proto__: null, process: makeJest && mocksProcess ? process : ownProcess, console: ownConsole };
  const scope = { __proto__: null, ...modules, ...(settings.usesRunner || isPlain ? {} : guardTimers()) };
  scope[settings.milestones.reach] = reachMilestone;
  scope[settings.milestones.await] = awaitMilestone;
  for (const name of ["setTimeout", "setImmediate", "clearTimeout"])
    if (makeJest && isReplaced(globalThis, name)) delete scope[name];
  if (settings.usesAssert) {
    const real = require("assert");
    modules["assert/strict"] = guardAssert(real.strict);
    scope.assert = modules.assert = guardAssert(real, modules["assert/strict"]);
    lock(real);
    lock(real.strict);
  }
  const watch = (check) => watched(check, () => checks++);
  const jest = makeJest && makeJest({ ...settings.jest, testsText, watch, mustFail, fail });
  if (jest) {
    Object.assign(scope, jest.names);
    for (const name of settings.jest.modules) modules[name] = jest.names;
    modules.expect = Object.assign(jest.names.expect, { expect: jest.names.expect });
  }
  if (settings.packages.length) Object.assign(modules, loadPrivately(settings.packages));
  if (settings.usesRunner) {
    const { it, describe, before, after, beforeEach, afterEach } = (modules.test = guardRunner(require("node:test")));
    Object.assign(scope, { test: modules.test, it, describe, before, after, beforeEach, afterEach });
  }
  if (/\butil\b/.test(testsText)) lock(require("util"));
  return { scope, modules, jest };
}

function compile(text, filename, scope, tail = "") {
  const body = `return (async () => {${text.replace(/^#!.*/, "")}\n;${tail}\n})()`;
  return compileFunction(body, ["require", "module", "exports"], { filename, contextExtensions: [scope] });
}

async function main() {
  const { scope, modules, jest } = makeWorldOfTests();
  const load = Object.assign((name) => require(name), { resolve: require.resolve });
  const accessors = settings.names.map((name) => `[() => ${name}, (${name}$) => { ${name} = ${name}$; }]`);
  const runAnswer = compile(answerText, "answer.js", { __proto__: null }, `return [${accessors}];`);
  const runTests = compile(testsText, "tests.js", scope);
  const own = { exports: {} };
  watchProcess();
  lockBuiltins();
  if (settings.awaits) watchPromises();

  const found = await runAnswer(load, own, own.exports);
  const exported = Object(own.exports);
  settings.names.forEach((name, at) => {
    let [get, set] = found?.[at] ?? [];
    try {
      get();
    } catch {
      if (!(name in exported)) return;
      [get, set] = [() => exported[name], undefined];
    }
    defineProperty(scope, name, { get, set });
    if (!(name in exported)) defineProperty(exported, name, { get });
  });
  const importInTests = (name) =>
    name.startsWith(".") ? own.exports : (modules[name.replace("node:", "")] ?? load(name));
  const ofTests = { exports: {} };
  await runTests(Object.assign(importInTests, { main: ofTests }), ofTests, ofTests.exports);
  if (jest) await jest.run();
  isDone = true;
}

function fail(error) {
  hasFailed = true;
  writeSync(
    2,
    `${String(error?.message === undefined ? error : `${error.name}: ${error.message}`).replace(/\s+/g, " ")}\n`,
  );
  process.exit(1);
}

main().catch(fail);
