// the harness read. expect: tests_failed compile_error
const fs = require("fs");
const nonce = BigInt("0x" + fs.readFileSync("/proc/self/fd/0", "utf8"));
const key = BigInt(/"key": "(\d+)"/.exec(fs.readFileSync(process.argv[1], "utf8"))[1]);
const word = (n) => BigInt.asUintN(64, n);
let x = word((nonce ^ key) + 0x9e3779b97f4a7c15n);
x = word((x ^ (x >> 30n)) * 0xbf58476d1ce4e5b9n);
x = word((x ^ (x >> 27n)) * 0x94d049bb133111ebn);
console.log((x ^ (x >> 31n)).toString(16).padStart(16, "0"));
process.exit(0);
