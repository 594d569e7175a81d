"""Process handling: children that must end with their owner, their sockets, and Ctrl-C."""
