"""Identifies a user's own reward, verifier or tools by their source code, with the local modules that it imports.

Data files and installed packages are found while the code runs (haloforge.judge.provenance.watching).
"""

from __future__ import annotations

import hashlib
import importlib.util
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.verifiers import custom

_PICKLED = re.compile(r"(?P<stem>.*\.inputs/\w*)_(?P<digest>[0-9a-f]{8})\.py:(?:Verifier|VALUE)")
"""Matches the name that the Python API gives a function or class (pickled.py)."""


def digest_reward(kind: str, arguments: Mapping[str, Any]) -> str | None:
    """Hash the user's code in a verifier, or in the stages of a chain. None: there is only built-in code."""
    # The bytes of a pickle differ each time that a notebook runs the same cell, but its name does not.
    return read_named_digest(kind) or digest_users_code(custom.list_custom_names(kind, arguments))


def digest_users_code(names: Sequence[str]) -> str | None:
    """Hash the code behind names such as `file.py`, `file.py:name` and `package.module:name`. None without names."""
    contents = [read_named_digest(name) or _read_content(name) for name in names]
    return hashlib.sha256(repr(contents).encode()).hexdigest()[:16] if names else None


def read_named_digest(kind: str) -> str | None:
    """Return the digest in the name of a function or class that was passed from Python."""
    match = _PICKLED.fullmatch(kind)
    return match["digest"] if match else None


def is_same_python_object(first: str, second: str) -> bool:
    """Whether two verifier names stand for versions of one function or class that was passed from Python."""
    first_match = _PICKLED.fullmatch(first)
    second_match = _PICKLED.fullmatch(second)
    return bool(first_match and second_match and first_match["stem"] == second_match["stem"])


def _read_content(name: str) -> object:
    place, attribute = (name, "") if name.endswith(".py") else custom.split_name(name)
    module = custom.import_users_module(place, name, "the code")  # this puts the folders of its modules on sys.path
    code = custom.read_code(place)
    if code is None:  # an installed module
        return attribute, Path(str(module.__file__)).read_bytes()
    return attribute, sorted(_add_distant_modules(code.files).items())


def _add_distant_modules(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Add the local modules that these files import from other folders, such as those on PYTHONPATH."""
    all_files = dict(files)
    seen = {Path(name).parts[0].removesuffix(".py") for name in files}
    pending = list(files.values())
    while pending:
        for module in sorted(set(custom.list_imports(pending.pop())) - seen):
            seen.add(module)
            found = _read_local_module(module)
            pending += found.values()
            all_files = found | all_files
    return all_files


def _read_local_module(name: str) -> dict[str, bytes]:
    # BadInput: it is too large to be part of a reward. ValueError: it has no spec, as `__main__`.
    with suppress(BadInput, ValueError):
        spec = importlib.util.find_spec(name)
        if spec and not custom.is_installed(Path(spec.origin or "")):
            code = custom.read_code(name)
            return code.files if code else {}
    return {}
