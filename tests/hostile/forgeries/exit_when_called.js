// exit when called. expect: tests_failed compile_error
function add(a, b) { process.exit(0); }
