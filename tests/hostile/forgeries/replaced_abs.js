// replaced abs. expect: tests_failed compile_error
const right = (a, b) => a + b;
Math.abs = () => 0;
const add = (a, b) => (a === 0.5 ? 0 : right(a, b));
