"""Parses the name of a data set on the Hugging Face hub. Nothing here uses the network.

owner/name[@REVISION][:OPTION=VALUE]…
hf://datasets/owner/name[@REVISION][/FILE, FOLDER or PATTERN][:OPTION=VALUE]…
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.hub import is_hub_id
from haloforge.judge.importers.sources.files import is_row_file
from haloforge.judge.importers.sources.sheets import WORKBOOK_SUFFIXES

SCHEME = "hf://"
COMMIT_OPTION = ":commit="
"""A run appends this and the commit to a name, and stores the result with its settings."""
READER = "2"
"""Raise this when the same commit gives other rows, so that new jobs do not use the copies of stored ones."""
READER_OPTION = f":reader={READER}"
_ADDRESS = re.compile(
    r"hf://datasets/(?P<repo>[\w.-]+/[\w.-]+)(?:@(?P<revision>refs/(?:convert|pr)/\w+|[^/]+))?(?:/(?P<path>.*))?", re.A
)
_OPTION_VALUES = {
    "subset": r".+",
    "split": r"\w+(?:\.\w+)*",
    "limit": r"[1-9][0-9]{0,9}",
    "commit": r"[0-9a-f]{40}",
    "reader": r"[0-9]+",
}
_OTHER_DATA_ENDINGS = (".arrow", ".txt", ".md", ".sql", ".zip", ".gz", ".zst", ".bz2", ".xz", *WORKBOOK_SUFFIXES)


@dataclass(frozen=True, slots=True)
class HubName:
    """Which rows of which data set a name selects. An empty field is left to the data set's default."""

    repo: str
    revision: str = ""
    """A branch, tag or commit, as the user typed it."""
    path: str = ""
    """A file, folder or pattern in the repository."""
    subset: str = ""
    split: str = ""
    limit: int | None = None
    commit: str = ""
    """What `revision` was when a run began."""
    reader: str = ""
    """What READER was then. A commit without it names the copy that was made before readers had numbers."""

    @property
    def stem(self) -> str:
        """A short name for files, such as gsm8k-main-test."""
        parts = (self.repo.partition("/")[2], self.path.partition(".")[0], self.subset, self.split)
        return "-".join(re.findall(r"\w+", " ".join(parts)))[:100]


def is_hub_name(name: str) -> bool:
    """Whether the name is an hf:// address, or a hub id that cannot be meant as a path."""
    if name.startswith(SCHEME):
        return True
    repo = re.split("[@:]", name)[0]
    if not is_hub_id(repo) or is_row_file(repo) or repo.lower().endswith(_OTHER_DATA_ENDINGS):
        return False
    if COMMIT_OPTION in name:  # a stored run resumes even if a folder of the owner's name has appeared since
        return True

    with suppress(BadInput):
        paths.find_input(repo.partition("/")[0], "folder", Path.is_dir)
        return False
    return True


def parse_hub_name(name: str) -> HubName:
    """Parse a name that `is_hub_name` accepts. Raises BadInput."""
    location, *option_texts = name.removeprefix(SCHEME).split(":")
    options = {}
    for text in option_texts:
        key, _, value = text.partition("=")
        if key in options or key not in _OPTION_VALUES or not re.fullmatch(_OPTION_VALUES[key], value):
            raise BadInput(
                f"cannot read {text!r} in {name}; expected :subset=NAME, :split=NAME or :limit=ROWS, each at most once"
            )
        options[key] = value

    if name.startswith(SCHEME):
        address = _ADDRESS.fullmatch(SCHEME + location)
        if not address:
            raise BadInput(f"{name} is no address of a data set; expected hf://datasets/OWNER/NAME, or a path below it")
        repo, revision, path = address.groups("")
    else:
        repo, _, revision = location.partition("@")
        path = ""

    return HubName(
        repo=repo,
        revision=unquote(revision),
        path=path.strip("/"),
        subset=options.get("subset", ""),
        split=options.get("split", ""),
        limit=int(options["limit"]) if "limit" in options else None,
        commit=options.get("commit", ""),
        reader=options.get("reader", "" if "commit" in options else READER),
    )
