"""Removes secrets, paths, addresses and the names of host and user from a report that is to be shared."""

from __future__ import annotations

import getpass
import re
import socket
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import haloforge
from haloforge.core.secrecy import hide_secrets

_PATH = re.compile(r"(?<![\w>/.])(?:~|/(?!(?:usr|dev|sys|proc|opt/rocm)\b)(?=[\w.]))[^\s\"',:;)\\]*")
"""Matches a path that starts with `~` or `/`, except system paths such as /usr and /dev, which are not private."""
_ADDRESS = re.compile(r"(?<![\w.+-])(?!127\.)(?:\d{1,3}\.){3}\d{1,3}(?![\w.-])")
"""Matches an IPv4 address, except loopback addresses and parts of longer version numbers."""


def redact(text: str, folders: Mapping[str, str]) -> str:
    """Replace private data with labels. `folders` maps further paths to their labels."""
    text = hide_secrets(text, wary=True)

    labels = {sys.base_prefix: "python", sys.prefix: "python", haloforge.__path__[0]: "haloforge", **folders}
    # Replace longer paths first, since they may contain shorter ones.
    for folder in sorted(labels, key=len, reverse=True):
        if folder.count("/") > 1:
            text = text.replace(folder, f"<{labels[folder]}>")

    private_folders = {str(Path.cwd()), str(Path.home())} - {"/"}
    for folder in sorted(private_folders, key=len, reverse=True):
        text = text.replace(folder, "/private")  # `_PATH` stops at spaces, so swap in a path without any
    text = _PATH.sub("<path>", text)
    text = _ADDRESS.sub("<address>", text)

    names = {socket.gethostname(): "<host>"}
    with suppress(KeyError, OSError):  # a user without a name
        names[getpass.getuser()] = "<user>"
    for name, label in names.items():
        if name != "root":
            text = re.sub(rf"(?<![\w<-]){re.escape(name)}(?![\w>-])", label, text)
    return text
