"""What haloforge uses of the official MCP client's private API."""

from mcp.shared._per_request_error import PerRequestError

__all__ = ["PerRequestError"]
