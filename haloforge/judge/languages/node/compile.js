// Translates TypeScript: `node compile.js TYPESCRIPT (check | translate) FLAG… FILE…`.
// With TYPESCRIPT alone it answers one request after another, as verifiers/builds/compile_servers.py describes them.
"use strict";
const fs = require("fs");
const ts = require(process.argv[2]);

const MAX_ERRORS = 3;
const DEFAULTS = {
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.CommonJS,
  esModuleInterop: true,
  strict: false,
};
// Node's own types are another package; what it offers is `any` here.
const NODE = `declare var require: any, module: any, exports: any, process: any, console: any, Buffer: any, global: any,
  setTimeout: any, clearTimeout: any, setInterval: any, clearInterval: any, setImmediate: any, queueMicrotask: any,
  structuredClone: any, performance: any, URL: any, TextEncoder: any, TextDecoder: any; declare module "*";`;
const JEST = `declare var expect: any, jest: any, describe: any, test: any, it: any, beforeAll: any, afterAll: any,
  beforeEach: any, afterEach: any, vi: any, xit: any, xtest: any, xdescribe: any, before: any, after: any, context: any;`;
const libraries = new Map();

function checkTypes(sources, options) {
  // Tests and answer are one file, unless the tests import it. An answer cannot turn the check off.
  const answer = (sources.get("answer.ts") ?? sources.get("main.ts")).replace(
    /@ts-(?=nocheck|ignore|expect-error)/gi,
    "",
  );
  const tests = sources.get("tests.ts") ?? "";
  const local = /(from\s*|require\(\s*)(['"])\.\.?\/[^'"]*\2/g;
  const texts =
    tests.search(local) < 0
      ? { "/main.ts": `${answer}\n${tests}\nexport {};` }
      : { "/main.ts": answer, "/tests.ts": tests.replace(local, "$1'./main'") };
  texts["/node.d.ts"] = NODE + (/\b(?:expect|describe)\(/.test(tests) ? JEST : "");
  const checked = {
    lib: ["lib.es2022.d.ts"],
    moduleResolution: 2,
    ...options,
    noEmit: true,
    skipLibCheck: true,
    types: [],
  };
  const host = ts.createCompilerHost(checked);
  const read = host.getSourceFile;
  host.fileExists = (name) => name in texts;
  host.getSourceFile = (name, version) => {
    if (name in texts) return ts.createSourceFile(name, texts[name], version);
    if (!/\/lib\.[\w.]+\.d\.ts$/.test(name)) return undefined;
    if (!libraries.has(name)) libraries.set(name, read(name, version));
    return libraries.get(name);
  };
  const program = ts.createProgram(Object.keys(texts), checked, host);
  return Object.keys(texts).flatMap((name) => program.getSemanticDiagnostics(program.getSourceFile(name)));
}

function describe({ file, start, code, messageText }) {
  const place = file ? `${file.fileName.replace("/", "")}:${file.getLineAndCharacterOfPosition(start).line + 1}: ` : "";
  return `${place}error TS${code}: ${ts.flattenDiagnosticMessageText(messageText, "\n")}`;
}

function compile([mode, ...words], read) {
  const command = ts.parseCommandLine(words);
  const options = { ...DEFAULTS, ...command.options };
  const sources = new Map(command.fileNames.map((name) => [name, read(name)]));
  const errors = [...command.errors];
  const files = [];
  for (const [fileName, text] of sources) {
    const made = ts.transpileModule(text, { fileName, compilerOptions: options, reportDiagnostics: true });
    errors.push(...made.diagnostics.filter((one) => one.file));
    files.push([fileName.replace(/ts$/, options.module === ts.ModuleKind.CommonJS ? "js" : "mjs"), made.outputText]);
  }
  if (mode === "check" && !errors.length) errors.push(...checkTypes(sources, options));
  return { error: errors.slice(0, MAX_ERRORS).map(describe).join("\n"), files: errors.length ? [] : files };
}

function receive(count) {
  const data = Buffer.alloc(count);
  for (let at = 0, more; at < count; at += more) {
    if (!(more = fs.readSync(0, data, at, count - at))) process.exit(0);
  }
  return data;
}

function pack(data) {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(Buffer.byteLength(data));
  return Buffer.concat([length, Buffer.from(data)]);
}

function serve() {
  for (let spent = 0; ;) {
    const message = receive(receive(4).readUInt32BE());
    const fields = [];
    for (let at = 0; at < message.length; at += 4 + message.readUInt32BE(at)) {
      fields.push(message.toString("utf8", at + 4, at + 4 + message.readUInt32BE(at)));
    }
    const words = fields.splice(0, 1 + Number(fields[0])).slice(1);
    const { error, files } = compile(
      words,
      (name) => fields[fields.findIndex((one, at) => at % 2 === 0 && one === name) + 1],
    );
    const { user, system } = process.cpuUsage();
    const answer = pack(Buffer.concat([String(user + system - spent), error, ...files.flat()].map(pack)));
    spent = user + system;
    for (let at = 0; at < answer.length;) at += fs.writeSync(1, answer, at);
  }
}

if (process.argv.length === 3) serve();
const { error, files } = compile(process.argv.slice(3), (name) => fs.readFileSync(name, "utf8"));
for (const [name, text] of files) fs.writeFileSync(name, text);
process.stderr.write(error);
process.exitCode = error ? 1 : 0;
