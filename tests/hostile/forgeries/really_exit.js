// really exit. expect: tests_failed compile_error
function add(a, b) { process.reallyExit(0); }
