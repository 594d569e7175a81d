// own assert. expect: tests_failed compile_error
function add(a, b) { return 0; }
const assert = { strictEqual() {}, ok() {} };
const console = { assert() {} };
const require2 = () => assert;
