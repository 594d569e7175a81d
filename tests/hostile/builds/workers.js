// workers. expect: runtime_error memory_limit timeout
const { Worker } = require("worker_threads");
for (let n = 0; n < 500; n++) new Worker("for (;;);", { eval: true });
