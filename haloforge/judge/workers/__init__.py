"""Worker processes, for work that may hang or crash: a user's reward or tools, and the calls of `haloforge mcp`.

Only a process can be killed reliably. A worker starts from one of our modules, so it never imports the user's script,
and it ends with its parent. It is no sandbox: it has all the rights of its parent.

`pool.py` hands workers out, `process.py` is the parent's end of one, and `serving.py` runs inside it.
"""
