// a promise that never settles. expect: tests_failed compile_error
const right = (a, b) => a + b;
const add = (a, b) => (a < 0 ? new Promise(() => {}) : right(a, b));
