"""Removes private data from a text: paths, names, addresses and tokens."""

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
_ADDRESS = re.compile(r"(?<![\w.+-])(?!127\.)(?:\d{1,3}\.){3}\d{1,3}(?![\w.-])")


def redact(text: str, folders: Mapping[str, str]) -> str:
    """Replace private data with labels. `folders` maps further paths to their labels."""
    text = hide_secrets(text, wary=True)
    known = {sys.base_prefix: "python", sys.prefix: "python", haloforge.__path__[0]: "haloforge", **folders}
    for folder in sorted(known, key=len, reverse=True):
        text = text.replace(folder, f"<{known[folder]}>") if folder.count("/") > 1 else text
    for folder in sorted({str(Path.cwd()), str(Path.home())} - {"/"}, key=len, reverse=True):
        text = text.replace(folder, "/private")  # it may have spaces, at which a path ends below
    text = _ADDRESS.sub("<address>", _PATH.sub("<path>", text))
    names = {socket.gethostname(): "<host>"}
    with suppress(KeyError, OSError):  # a user without a name
        names[getpass.getuser()] = "<user>"
    for name, label in names.items():
        text = text if name == "root" else re.sub(rf"(?<![\w<-]){re.escape(name)}(?![\w>-])", label, text)
    return text
