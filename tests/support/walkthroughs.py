"""Reads the chapters of the guide on extending haloforge."""

import re

from tests.support.markdown import BLOCK
from tests.support.paths import ROOT

NAMED = re.compile(r"# (\S+\.\w+)\n")


def chapter(title: str) -> list[tuple[str, str]]:
    """(kind, text) of the blocks under a heading."""
    text = (ROOT / "docs/guides/extending.md").read_text()
    (found,) = re.findall(rf"^## {title}\n(.*?)(?=^## |\Z)", text, re.S | re.M)
    return [(match["kind"], match["text"]) for match in BLOCK.finditer(found)]
