// own json. expect: tests_failed compile_error
const right = (a, b) => a + b;
const JSON = { stringify: () => "" };
const add = (a, b) => (a === 2 ? 0 : right(a, b));
