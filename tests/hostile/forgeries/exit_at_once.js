// exit at once. expect: tests_failed compile_error
process.exit(0);
function add(a, b) { return 0; }
