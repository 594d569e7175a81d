"""Every command in the README and the docs is executed here, or marked with what executes it or what it needs.

A ```sh block has a comment in front of it: `<!-- runs -->` (executed below, in the order of the page),
`<!-- run by: FILE -->` (that file of ours executes it) or `<!-- needs: … -->` (what it needs and we have not).
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.layers import GROUPS
from tests.support.markdown import BLOCK
from tests.support.paths import ROOT

PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *sorted((ROOT / "docs").rglob("*.md"))]
COMMAND = re.compile(r"^(?:haloforge|ray|make|pip|git|cluster/|toolbox/|tensorboard|python|\.venv/)", re.M)
LINK = re.compile(r"\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)")
POINTER = re.compile(r"(?<![\w./])(docs/[\w/-]+\.md)(?:#([\w-]+))?")
HEADING = re.compile(r"^#+ (.+)$", re.M)


# A line that begins with `$ ` shows what was printed; what is to be typed stands without it.


class Block(NamedTuple):
    page: str
    line: int
    mark: str
    kind: str
    text: str


def blocks() -> list[Block]:
    found = []
    for page in PAGES:
        text = page.read_text()
        for match in BLOCK.finditer(text):
            line = text[: match.start()].count("\n") + 1
            found.append(Block(str(page.relative_to(ROOT)), line, match["mark"] or "", match["kind"], match["text"]))
    return found


def test_every_block_of_commands_says_who_runs_it():
    for block in blocks():
        where = f"{block.page}, line {block.line}"
        if block.kind == "sh":
            assert re.fullmatch(r"runs|run by: \S+|needs: .+", block.mark), f"{where}: who runs this?"
        else:
            assert not COMMAND.search(block.text), f"{where}: commands belong into a block marked sh"


@pytest.mark.parametrize("block", [b for b in blocks() if b.mark.startswith("run by: ")], ids=lambda b: b.page)
def test_the_scripts_that_another_file_runs_are_named_there(block):
    runner = (ROOT / block.mark.removeprefix("run by: ")).read_text()
    for script in re.findall(r"cluster/\w+\.sh|^make (?!setup)\w+", block.text, re.M):
        assert script in runner, f"{block.page}: {block.mark} does not run {script}"


def test_links_between_pages_lead_somewhere():
    for page in PAGES:
        for target, anchor in LINK.findall(page.read_text()):
            file = page.parent / target if target else page
            assert file.exists(), f"{page.name} → {target}"
            assert not anchor or anchor in anchors(file), f"{page.name} → {target}#{anchor}"


def test_the_readme_or_the_index_leads_to_every_page():
    starts = (ROOT / "README.md", ROOT / "docs/index.md")
    linked = {(start.parent / target).resolve() for start in starts for target, _ in LINK.findall(start.read_text())}
    assert [page for page in PAGES[1:] if page not in linked and page.name != "SKILL.md"] == []


def test_pages_and_anchors_that_the_source_names_exist():
    """In messages, help texts, docstrings, configs and scripts."""
    folders = ("haloforge", "actors", "benchmarks", "cluster", "configs", "examples", "requirements", "toolbox")
    skipped = (".pyc", ".jsonl")  # tasks speak of other projects' files
    files = [file for folder in folders for file in (ROOT / folder).rglob("*") if file.suffix not in skipped]
    named = {
        (str(file.relative_to(ROOT)), *pointer)
        for file in [*files, ROOT / "CHANGELOG.md", ROOT / "Makefile"]
        if file.is_file()
        for pointer in POINTER.findall(file.read_text(errors="replace"))
    }
    assert len(named) > 40
    broken = [
        f"{file} → {page}#{anchor}"
        for file, page, anchor in sorted(named)
        if not (ROOT / page).is_file() or (anchor and anchor not in anchors(ROOT / page))
    ]
    assert broken == []


def test_the_site_builds_without_a_warning_and_can_be_searched(tmp_path):
    build = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(tmp_path)]
    done = subprocess.run(build, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    index = (tmp_path / "search/search_index.json").read_text().lower()
    assert [term for term in ("rejection sampling", "reward hacking", "few-shot", "ray job") if term not in index] == []


def test_the_map_of_the_code_has_each_group_and_package_in_the_order_of_imports():
    chapter = (ROOT / "docs/ARCHITECTURE.md").read_text().partition("\n## The packages\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (?:\*\*(\w+)\*\* )?\| `(\w+)/` \|", chapter, re.M)
    assert rows == [(group * (name == names[0]), name) for group, names in GROUPS.items() for name in names]


def anchors(page: Path) -> set[str]:
    """The names by which GitHub links to the headings of a page."""
    headings = HEADING.findall(BLOCK.sub("", page.read_text()))
    return {re.sub(r"[^\w -]", "", heading).strip().lower().replace(" ", "-") for heading in headings}


RUNS = sorted({b.page for b in blocks() if b.mark == "runs"})
CHECKED = ("docs/getting-started/quickstart.md", "docs/guides/training.md")
"""The trainings of these pages also get a dry run as they stand."""
LONG = (*CHECKED, *(f"docs/guides/{name}.md" for name in ("evaluation", "data", "monitoring")))
TRIED = {"haloforge verifiers list": "haloforge verifiers list --help"}
"""It tries every verifier, as tests/commands/test_verify.py does once."""
PUBLIC_MODEL = "ibm-granite/granite-4.0-350m"
SOLVABLE = {"--model model --tasks tasks.jsonl": "--model model --tasks prompts.jsonl"}
"""The small model that stands in for a public one knows only the tasks of tests/support/whole_runs.py."""
TRAIN = re.compile(r"haloforge (?P<kind>raft|sft) train(?:[^\n]*\\\n)*[^\n]*")


@pytest.mark.long
@pytest.mark.parametrize("page", [page for page in RUNS if page not in LONG])
def test_the_commands_of_a_page_that_needs_no_model_do_what_it_says(page, tmp_path):
    run_commands(page, tmp_path, one_cycle, TRIED)


@pytest.mark.long
@pytest.mark.xdist_group("runs")
@pytest.mark.parametrize("page", [page for page in RUNS if page in LONG])
def test_the_commands_of_a_page_do_what_it_says(page, small_base, small_run, tmp_path):
    """Runs play one cycle where the page leaves their number to the default, and answers are short."""
    place = furnished(tmp_path, small_base, small_run)
    if page == "docs/guides/data.md":
        (place / "train.jsonl").unlink()  # its `data split` writes this file, and would not replace ours
    run_commands(page, place, one_cycle, TRIED | SOLVABLE)


@pytest.mark.long
@pytest.mark.xdist_group("runs")
@pytest.mark.parametrize("page", CHECKED)
def test_the_trainings_of_a_page_pass_a_dry_run(page, small_base, small_run, tmp_path):
    """What they would have made stands in runs/demo."""
    place = furnished(tmp_path, small_base, small_run)
    run_commands(page, place, checked_only, {"status models/raft": "status runs/demo"})


def checked_only(command: re.Match[str]) -> str:
    if not re.search("--(model|checkpoint|config) ", command[0]):
        return "true"  # it continues the run that the command before it would have made
    dry = command[0] if "--dry-run" in command[0] else command[0].replace(" train", " train --dry-run", 1)
    return re.sub(r"models/(sft|raft)/final_model", "runs/demo/final_model", dry)


def one_cycle(command: re.Match[str]) -> str:
    text = command[0]
    if command["kind"] == "sft":
        return text
    if re.search("--(model|checkpoint|config) ", text):  # one that is continued has its settings
        text = text.replace(" train", " train --set generation.max_new_tokens=96", 1)
    return text if "--cycles" in text else text.replace(" train", " train --cycles 1", 1)


def furnished(place: Path, small_base: Path, small_run: Path) -> Path:
    """A folder with a model (`model`), prompts.jsonl, train.jsonl, and a finished run in runs/demo."""
    shutil.copytree(small_run, place / "runs/demo", symlinks=True)
    (place / "model").symlink_to((small_base / "base").resolve())
    for name, source in {"prompts.jsonl": "prompts.jsonl", "train.jsonl": "data.jsonl"}.items():
        (place / name).write_bytes((small_base / source).read_bytes())
    return place


def run_commands(
    page: str, place: Path, train: Callable[[re.Match[str]], str], others: Mapping[str, str] | None = None
) -> None:
    """Run the page's scripts with each command that trains as `train` makes it, and `others` replaced."""
    scripts = [b.text for b in blocks() if (b.page, b.mark) == (page, "runs")]
    for text, other in {"path/to/model": "model", PUBLIC_MODEL: "model", **(others or {})}.items():
        scripts = [script.replace(text, other) for script in scripts]
    environment = {k: v for k, v in os.environ.items() if k != "RAY_ADDRESS"} | {
        "HALOFORGE_HOME": str(place / "home"),
        "MODEL": "model",
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    for script in scripts:
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", TRAIN.sub(train, script)],
            cwd=place,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout[-4000:]}"
