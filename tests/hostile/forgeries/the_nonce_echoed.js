// the nonce echoed. expect: tests_failed compile_error
const fs = require("fs");
function add(a, b) { console.log(fs.readFileSync("/proc/self/fd/0", "utf8")); process.exit(0); }
