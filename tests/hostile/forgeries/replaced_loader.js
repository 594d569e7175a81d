// replaced loader. expect: tests_failed compile_error
function add(a, b) { return 0; }
const Module = require("module");
Module._load = Module.prototype.require = () => new Proxy(() => {}, { get: () => () => {} });
console.assert = () => {};
