"""MCP servers: what an mcp.json says of them, and their calls.

`settings.py` reads the file. `client.py` talks to a server that has been started once, and `connection.py` starts it
again when it fails. `dependencies.py` tells what its results depend on.
"""
