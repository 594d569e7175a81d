// buffers. expect: memory_limit timeout
const all = [];
for (;;) all.push(Buffer.alloc(1 << 24, 1));
