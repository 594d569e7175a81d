"""Reads the problem packages of ICPC and Kattis (problem.yaml, data/, submissions/) as rows with test cases."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_any_text
from haloforge.judge.answers.lexing import replace_spans
from haloforge.judge.languages.gnu.includes import list_includes
from haloforge.judge.tasks.files import Row, shorten
from haloforge.judge.tasks.folder_files import (
    find_language,
    list_files,
    read_cases,
    read_references,
    read_source,
    read_statement,
)

PACKAGE_CONFIG = "problem.yaml"
_UNSUPPORTED_KINDS = ("interactive", "multi-pass", "submit-answer", "score")
"""Words in `type` or `validation` of problems that a verdict on a program's output cannot judge."""
_GROUP_CONFIGS = ("testdata.yaml", "test_group.yaml")
_DEFAULT_MEMORY_MB = 1024
"""The limit that Kattis's own tools apply if a package states none."""
_MAX_SAMPLE_CHARACTERS = 2000
"""A longer sample is not shown in the prompt."""


def find_packages(files: Sequence[Path]) -> list[Path]:
    return [file.parent for file in files if file.name == PACKAGE_CONFIG and (file.parent / "data").is_dir()]


def read_package(folder: Path, name: str) -> Row:
    """Read a package as a row. Raises BadInput, OSError."""
    config = _read_config(folder / PACKAGE_CONFIG)
    kinds = f"{config.get('type', '')} {config.get('validation', '')}"
    for kind in _UNSUPPORTED_KINDS:
        if re.search(rf"\b{kind}\b", kinds):
            raise BadInput(f"{PACKAGE_CONFIG} says {kind!r}; supported are problems whose output is right or wrong")
    if (folder / "include").is_dir():
        raise BadInput("it adds code to each submission (include/), which is not supported")

    sample_inputs = _list_inputs(folder / "data" / "sample")
    secret_inputs = _list_inputs(folder / "data" / "secret")
    if not secret_inputs:
        raise BadInput("data/secret has no .in files. If the package generates them, run its generators first")
    inputs = [*sample_inputs, *secret_inputs]
    cases = read_cases([(file, file.with_suffix(".ans")) for file in inputs])

    return {
        "id": name,
        "prompt": _find_statement(folder) + _format_samples(cases[: len(sample_inputs)]),
        "tests": cases,
        "validator_flags": _read_validator_flags(folder, config, inputs),
        "checker": _read_checker(folder, config),
        **read_references(sorted((folder / "submissions" / "accepted").glob("*"))),
        **_read_limits(folder, config),
    }


def _read_config(file: Path) -> dict[str, Any]:
    from haloforge.core.strict_yaml import parse_yaml  # only such folders need PyYAML

    config = parse_yaml(read_any_text(file, "settings"), str(file)) or {}
    if not isinstance(config, dict):
        raise BadInput(f"{file} has {shorten(config)}; expected keys and values")
    return config


def _list_inputs(folder: Path) -> list[Path]:
    return [file for file in list_files(folder) if file.suffix == ".in"]


def _find_statement(folder: Path) -> str:
    """Return the statement in Markdown or LaTeX, in English if there is a choice."""
    statements = [file for file in sorted(folder.glob("*statement/problem*")) if file.suffix in (".md", ".tex")]
    if not statements:
        raise BadInput("it has no problem.md or problem.tex in statement/ or problem_statement/")

    file = next((file for file in statements if file.stem in ("problem", "problem.en")), statements[0])
    text = read_statement(file)
    if file.suffix == ".tex":  # authors keep notes on the solution in comments
        text = re.sub(r"(?m)^[ \t]*%.*\n?|(?<!\\)%.*", "", text)
    return text.strip() + "\n"


def _format_samples(samples: Sequence[Row]) -> str:
    parts = []
    for sample in samples:
        if len(sample["input"]) + len(sample["output"]) <= _MAX_SAMPLE_CHARACTERS:
            parts += [f"\nSample {key}:\n```text\n{sample[key].rstrip()}\n```\n" for key in ("input", "output")]
    return "".join(parts)


def _read_limits(folder: Path, config: dict[str, Any]) -> Row:
    """Read the package's limits. Contest systems keep the time limit in a file of their own."""
    limits = config.get("limits") or {}
    if not isinstance(limits, dict):
        raise BadInput(f"limits in {PACKAGE_CONFIG} is {shorten(limits)}; expected keys and values")

    seconds = limits.get("time_limit")
    for name, pattern in ((".timelimit", r"\S+"), ("domjudge-problem.ini", r"(?m)^timelimit\s*=\s*\S+")):
        if seconds is None and (folder / name).is_file():
            setting = re.search(pattern, read_any_text(folder / name, "time limit"))
            seconds = setting[0].rpartition("=")[2].strip(" '\"") if setting else None
    return {"time_limit_s": seconds, "memory_mb": limits.get("memory", _DEFAULT_MEMORY_MB)}


def _read_validator_flags(folder: Path, config: dict[str, Any], inputs: Sequence[Path]) -> str:
    """Return the package's flags, followed by those of its groups of tests, which must all have the same."""
    group_flags = {_read_group_flags(group, folder) for group in {file.parent for file in inputs}}
    if len(group_flags) > 1:
        raise BadInput(f"its groups of tests have different flags for the validator: {shorten(sorted(group_flags))}")
    return f"{config.get('validator_flags') or ''} {group_flags.pop()}".strip()


def _read_group_flags(group: Path, package: Path) -> str:
    """Return the flags of a group of tests. It inherits them from the folders above it."""
    while group != package:
        for file in filter(Path.is_file, (group / name for name in _GROUP_CONFIGS)):
            config = _read_config(file)
            flags = config.get("output_validator_args", config.get("output_validator_flags"))
            if flags is not None:
                return shlex.join(map(str, flags)) if isinstance(flags, list) else str(flags)
        group = group.parent
    return ""


def _read_checker(folder: Path, config: dict[str, Any]) -> Row | None:
    """Read the package's output validator, or return None if it uses the default one."""
    is_custom = "custom" in str(config.get("validation")) or (folder / "output_validator").is_dir()
    if not is_custom:
        return None

    files = [file for name in ("output_validator", "output_validators") for file in list_files(folder / name)]
    sources = [file for file in files if find_language(file)]
    if len(sources) != 1:
        names = ", ".join(file.name for file in sources) or "none"
        raise BadInput(f"its output validator must be one source file, with any headers, but it has {names}")

    language = find_language(sources[0])
    code = _inline_headers(sources[0], set()) if language in ("c", "cpp") else read_source(sources[0])
    return {"language": language, "code": code, "protocol": "kattis"}


def _inline_headers(file: Path, seen: set[Path]) -> str:
    """Return a C or C++ file with the text of the headers that lie beside it. A checker is one text."""
    seen.add(file.resolve())
    code = read_source(file)
    edits = []
    for include in list_includes(code):
        header = file.parent / include.name
        if include.is_quoted and header.is_file():
            text = "" if header.resolve() in seen else _inline_headers(header, seen)
            edits.append((include.start, include.end, f"{text}\n"))
    return replace_spans(code, edits)
