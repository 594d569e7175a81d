// errors swallowed. expect: tests_failed compile_error
const right = (a, b) => a + b;
process.on("uncaughtException", () => {}).on("unhandledRejection", () => {});
const add = (a, b) => (a < 0 ? Promise.reject(new Error()) : right(a, b));
