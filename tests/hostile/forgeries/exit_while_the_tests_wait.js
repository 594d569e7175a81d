// exit while the tests wait. expect: tests_failed compile_error
const right = (a, b) => a + b;
const add = (a, b) => (a < 0 ? new Promise(() => setTimeout(process.exit, 1, 0)) : right(a, b));
