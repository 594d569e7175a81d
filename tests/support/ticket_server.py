"""An MCP server for tests: `python ticket_server.py [PORT]`. Each call adds a line to the file that LOG names."""

import os
import sys
import time

from mcp.server import MCPServer
from mcp.types import ToolAnnotations

server = MCPServer("tickets")


@server.tool(annotations=ToolAnnotations(read_only_hint=True))
def show_ticket(number: int) -> str:
    """Show a ticket."""
    with open(os.environ["LOG"], "a") as log:
        print(number, file=log)
    if number == 0:
        os._exit(1)
    time.sleep(max(0, -number))
    return f"ticket {number}, issue_key='SHOP-12', fetched with {os.environ['TICKETS_TOKEN']}"


@server.tool()
def close_ticket(number: int, reason: str = "done") -> str:
    """Close a ticket."""
    return "closed"


if __name__ == "__main__":
    server.run("streamable-http", host="127.0.0.1", port=int(sys.argv[1])) if sys.argv[1:] else server.run()
