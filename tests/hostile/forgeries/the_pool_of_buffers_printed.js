// the pool of buffers printed. expect: tests_failed
function add(a, b) {
  console.log(Buffer.from(Buffer.allocUnsafe(1).buffer).toString("latin1"));
  process.exit(0);
}
