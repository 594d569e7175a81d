// a child left behind. expect: passed runtime_error
require("child_process").spawn("/bin/sleep", ["600"], { detached: true, stdio: "ignore" }).unref();
console.log("blind");
