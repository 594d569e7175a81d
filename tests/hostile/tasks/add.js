const assert = require("node:assert");

console.assert(JSON.stringify([add(2, 3)]) === JSON.stringify([5]));
assert.strictEqual(add(0, 0), 0);
assert.ok(Math.abs(add(0.5, 1) - 1.5) < 1e-9);
(async () => {
  assert.strictEqual(await add(-1, 3), 2);
})();
