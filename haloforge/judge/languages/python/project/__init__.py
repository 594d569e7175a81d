"""The tests of a user's Python project: their environment, their command, and the server that runs them."""
