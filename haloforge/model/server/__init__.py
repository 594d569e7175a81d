"""Clients for models on a server: its address, OpenAI's protocol, parsing of replies, and concurrent requests."""
