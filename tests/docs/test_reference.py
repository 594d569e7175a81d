"""The generated pages say what the source says, and the API page has all that docs and examples import."""

from __future__ import annotations

import importlib
import re

import pytest
from typer.testing import CliRunner

from haloforge.judge.verifiers import VERIFIERS
from tests.support.cli import app
from tests.support.paths import ROOT
from toolbox.reference import FOLDER, PAGES
from toolbox.reference.api import OF_EXAMPLES, PUBLIC

IMPORT = re.compile(r"^from (haloforge[\w.]*) import ([\w, ]+)", re.M)


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_up_to_date(name):
    assert (FOLDER / name).read_text() == PAGES[name](), "run: make reference"


def test_the_page_of_commands_has_each_flag_that_help_prints():
    chapters = re.findall(r"^## `haloforge (.+?)`\n(.*?)(?=^## |\Z)", (FOLDER / "cli.md").read_text(), re.M | re.S)
    assert {"raft train", "models methods", "version"} <= {command for command, _ in chapters}
    for command, text in chapters:
        printed = CliRunner().invoke(app, [*command.split(), "--help"]).output
        flags = set(re.findall(r"^  (--[\w-]+)", printed, re.M)) - {"--help"}
        assert flags == set(re.findall(r"^\| `(?:-\w, )?(--[\w-]+)", text, re.M)), command


def test_what_docs_and_examples_import_is_public():
    public = {(module, name) for table in (PUBLIC, OF_EXAMPLES) for module, names in table.items() for name in names}
    assert [pair for pair in public if not hasattr(importlib.import_module(pair[0]), pair[1])] == []
    public |= {("haloforge.judge.verifiers", kind.__name__) for kind in VERIFIERS.values()}
    public |= {tuple(module.rsplit(".", 1)) for module in PUBLIC}
    imported = {
        (module, name.strip())
        for file in [ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").rglob("*.py")]
        for module, names in IMPORT.findall(file.read_text())
        for name in names.split(",")
    }
    assert ("haloforge.rewards", "load_rows") in imported
    assert imported - public == set()
