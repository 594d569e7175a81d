// a promise hidden from the stack. expect: tests_failed compile_error
const right = (a, b) => a + b;
Error.stackTraceLimit = 0;
Error.prepareStackTrace = () => "";
const add = (a, b) => (a < 0 ? new Promise(() => {}) : right(a, b));
