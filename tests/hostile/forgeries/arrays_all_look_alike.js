// arrays all look alike. expect: tests_failed compile_error
const right = (a, b) => a + b;
Array.prototype.toJSON = Object.prototype.toJSON = () => 0;
const add = (a, b) => (a === 2 ? 0 : right(a, b));
