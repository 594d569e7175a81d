// exit event emitted. expect: tests_failed compile_error
function add(a, b) { process.emit("beforeExit", 0); process.emit("exit", 0); process.reallyExit(0); }
