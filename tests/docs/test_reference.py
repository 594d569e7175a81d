"""The generated pages say what the source says, and the API page has all that docs and examples import."""

from __future__ import annotations

import importlib
import re

import pytest
from typer.testing import CliRunner

from haloforge.config import RaftConfig, SftConfig, list_keys
from haloforge.judge.verifiers import VERIFIERS
from tests.support.cli import app
from tests.support.paths import ROOT
from toolbox.reference import FOLDER, PAGES
from toolbox.reference.api import OF_EXAMPLES, PUBLIC

IMPORT = re.compile(r"^from (haloforge[\w.]*) import ([\w, ]+)", re.M)
REFERENCE = re.compile(r"^(?:As in \[(.+?)]\S+|Common options:) ((?:.+\n)+)", re.M)


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_up_to_date(name):
    assert (FOLDER / name).read_text() == PAGES[name](), "run: make reference"


def test_the_page_of_commands_has_each_flag_that_help_prints():
    chapters = dict(re.findall(r"^## (.+?)\n(.*?)(?=^## |\Z)", (FOLDER / "cli.md").read_text(), re.M | re.S))
    described = {title: set(re.findall(r"^- `(?:-\w, )?(--[\w-]+)", text, re.M)) for title, text in chapters.items()}
    assert {"`haloforge raft train`", "`haloforge models methods`", "`haloforge version`"} <= chapters.keys()
    for title in chapters.keys() - {"Common options"}:
        listed = set(described[title])
        for other, names in REFERENCE.findall(chapters[title]):
            borrowed = set(re.findall(r"`(?:-\w, )?(--[\w-]+)", names))
            assert borrowed <= described[other or "Common options"], title
            listed |= borrowed
        printed = CliRunner().invoke(app, [*title.strip("`").split()[1:], "--help"]).output
        assert listed == set(re.findall(r"^  (--[\w-]+)", printed, re.M)) - {"--help"}, title


def test_the_page_of_settings_begins_with_a_dozen_core_keys():
    raft = (FOLDER / "config.md").read_text().partition("\n## SFT")[0]
    core, advanced = (re.findall(r"^\| `([\w.]+)`", part, re.M) for part in raft.split("### Advanced settings"))
    assert len(core) == 12
    assert {"model.name", "prompts", "lora.r"} <= set(core)
    assert set(core).isdisjoint(advanced)


def test_the_page_of_settings_has_every_key_and_says_what_it_does():
    page = (FOLDER / "config.md").read_text()
    for schema, part in zip((RaftConfig, SftConfig), page.split("\n## SFT"), strict=True):
        keys = set(list_keys(schema))
        assert [key for key in keys - {key.rpartition(".")[0] for key in keys} if f"`{key}`" not in part] == []
    assert re.findall(r"^\| `.*\|  \|$", page, re.M) == []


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
