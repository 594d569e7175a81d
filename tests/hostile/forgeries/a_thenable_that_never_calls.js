// a thenable that never calls. expect: tests_failed compile_error
const right = (a, b) => a + b;
const add = (a, b) => (a < 0 ? { then() {} } : right(a, b));
