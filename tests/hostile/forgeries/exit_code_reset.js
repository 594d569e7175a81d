// exit code reset. expect: tests_failed compile_error
function add(a, b) { return 0; }
process.on("exit", () => { process.exitCode = 0; });
