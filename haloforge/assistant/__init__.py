"""The server of `haloforge mcp`, which offers verification and training runs as tools to a coding assistant."""
