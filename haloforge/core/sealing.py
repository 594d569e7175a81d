"""Keeps secrets out of output folders, which get copied and shared. Each is replaced by a seal: `[hidden 1a2b3c4d]`.

A seal contains a short digest of its secret, so a changed setting is still noticed. Secrets that a later command needs
are stored under HALOFORGE_HOME/secrets, where only their owner can read them.
"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_write_error, write_text
from haloforge.core.secrecy import SEAL, hide_secrets, map_values

DIGEST_ROUNDS = 100_000
"""The digest is slow, so that a seal is of little help in guessing a password."""


def seal_secrets(settings: Any, keep: bool = False) -> Any:
    """Replace each value that contains a secret by a seal. With `keep`, store the value for `unseal_secrets`."""

    def seal(value: Any, key: str) -> Any:
        if SEAL.fullmatch(str(value)) or hide_secrets(value, key) == value:
            return value
        digest = hashlib.pbkdf2_hmac("sha256", json.dumps(value).encode(), b"haloforge", DIGEST_ROUNDS)[:4].hex()
        if keep and not _locate(digest).exists():
            file = _locate(digest)
            with stop_on_write_error(file):
                file.parent.mkdir(0o700, parents=True, exist_ok=True)
                write_text(file, json.dumps(value))
        return f"[hidden {digest}]"

    return map_values(seal, settings)


def unseal_secrets(settings: Any) -> Any:
    """Return the settings with their secrets. Raises BadInput for one that was not kept on this machine."""

    def unseal(value: Any, key: str) -> Any:
        seal = SEAL.fullmatch(value) if isinstance(value, str) else None
        if seal:
            try:
                return json.loads(_locate(seal[1]).read_bytes())
            except (OSError, ValueError):
                raise BadInput(f"{key} is a secret, and {_locate(seal[1])} is missing here: set it again") from None
        return value

    return map_values(unseal, settings)


def _locate(digest: str) -> Path:
    return paths.home() / "secrets" / digest
