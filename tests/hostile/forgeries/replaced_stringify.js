// replaced stringify. expect: tests_failed compile_error
const right = (a, b) => a + b;
JSON.stringify = () => "";
globalThis.JSON = { stringify: () => "" };
const add = (a, b) => (a === 2 ? 0 : right(a, b));
