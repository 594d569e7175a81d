"""Reads the problem packages of ICPC and Kattis (problem.yaml, data/, submissions/) as rows with test cases."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.judge.answers.lexing import replace_spans
from haloforge.judge.importers.folders.folder_files import (
    find_language,
    list_files,
    read_cases,
    read_references,
    read_source,
    refuse_gaps,
)
from haloforge.judge.importers.folders.kattis_statements import fill_constants, write_prompt
from haloforge.judge.languages.gnu.includes import list_includes
from haloforge.judge.tasks.values import Row, shorten

PACKAGE_CONFIG = "problem.yaml"
_UNSUPPORTED_KINDS = ("interactive", "multi-pass", "submit-answer", "score")
"""Words in `type` or `validation` of problems that a verdict on a program's output cannot judge."""
_PACKAGE_FOLDERS = ("data", "generators", "submissions")
_GROUP_CONFIGS = ("testdata.yaml", "test_group.yaml")
_DEFAULT_MEMORY_MB = 1024
"""The limit that Kattis's own tools apply if a package states none."""


def find_packages(files: Sequence[Path]) -> list[Path]:
    """List the packages, also those whose data has yet to be generated, so that they are refused by name."""
    folders = [file.parent for file in files if file.name == PACKAGE_CONFIG]
    return [folder for folder in folders if any(os.path.lexists(folder / name) for name in _PACKAGE_FOLDERS)]


def read_package(folder: Path, name: str) -> Row:
    """Read a package as a row. Raises BadInput, OSError."""
    config = _read_config(folder / PACKAGE_CONFIG)
    is_legacy = str(config.get("problem_format_version", "legacy")).startswith("legacy")
    constants = _read_constants(config)
    _refuse_unsupported(folder, config, is_legacy)

    sample_inputs = _list_inputs(folder / "data" / "sample")
    secret_inputs = _list_inputs(folder / "data" / "secret")
    if not secret_inputs:
        raise BadInput("data/secret has no .in files. If the package generates them, run its generators first")

    # A task has one set of flags. Samples often lack those of the secret cases; then they are only shown.
    flags = {file: _read_case_flags(file, folder, constants) for file in (*sample_inputs, *secret_inputs)}
    secret_flags, *other_flags = sorted({flags[file] for file in secret_inputs})
    if other_flags:
        raise BadInput(f"its tests have different flags for the validator: {shorten([secret_flags, *other_flags])}")
    judged_inputs = [file for file in flags if flags[file] == secret_flags]

    submissions = sorted((folder / "submissions" / "accepted").glob("*"))
    return {
        "id": name,
        "tests": read_cases([(file, file.with_suffix(".ans")) for file in judged_inputs]),
        "prompt": write_prompt(folder, sample_inputs, constants, is_legacy),
        "validator_flags": f"{config.get('validator_flags') or ''} {secret_flags}".strip(),
        "checker": _read_checker(folder, config, constants),
        **read_references(submissions, lambda file: fill_constants(read_source(file), constants)),
        **_read_limits(folder, config),
    }


def _refuse_unsupported(folder: Path, config: dict[str, Any], is_legacy: bool) -> None:
    kinds = f"{config.get('type', '')} {config.get('validation', '')}"
    for kind in _UNSUPPORTED_KINDS:
        if re.search(rf"\b{kind}\b", kinds):
            raise BadInput(f"{PACKAGE_CONFIG} says {kind!r}; supported are problems whose output is right or wrong")

    # In the legacy format, a validator gives scores only with `validation: custom score`. Since then, any may.
    if "scoring" in kinds and not is_legacy and _has_validator(folder, config):
        raise BadInput(
            f"{PACKAGE_CONFIG} says 'scoring', so its output validator may accept a poor answer with a low score; "
            "if it only tells right from wrong, set type: pass-fail"
        )
    if (folder / "include").is_dir():
        raise BadInput("it adds code to each submission (include/), which is not supported")
    if (folder / "static_validator").is_dir():
        raise BadInput("it also judges the source of a submission (static_validator/), which is not supported")


def _read_config(file: Path, constants: Mapping[str, str] | None = None) -> dict[str, Any]:
    from haloforge.core.strict_yaml import parse_yaml  # only such folders need PyYAML

    config = parse_yaml(fill_constants(read_text(file, "settings"), constants or {}), str(file)) or {}
    if not isinstance(config, dict):
        raise BadInput(f"{file} has {shorten(config)}; expected keys and values")
    return config


def _read_constants(config: dict[str, Any]) -> dict[str, str]:
    """Map each spelling of a constant to its text: `k`, `k.value`, and a variant such as `k.tex`."""
    declared = config.get("constants") or {}
    if not isinstance(declared, dict):
        raise BadInput(f"constants in {PACKAGE_CONFIG} is {shorten(declared)}; expected names and values")

    constants = {}
    for name, value in declared.items():
        variants = value if isinstance(value, dict) else {"value": value}
        if variants.get("value") is None:
            raise BadInput(f"the constant {name} in {PACKAGE_CONFIG} has no value")
        constants[str(name)] = str(variants["value"])
        constants |= {f"{name}.{variant}": str(text) for variant, text in variants.items()}
    return constants


def _list_inputs(folder: Path) -> list[Path]:
    if not os.path.lexists(folder):
        return []
    files = list_files(folder)
    refuse_gaps(files)
    return [file for file in files if file.suffix == ".in"]


def _read_limits(folder: Path, config: dict[str, Any]) -> Row:
    """Read the package's limits. Contest systems keep the time limit in a file of their own."""
    limits = config.get("limits") or {}
    if not isinstance(limits, dict):
        raise BadInput(f"limits in {PACKAGE_CONFIG} is {shorten(limits)}; expected keys and values")

    seconds = limits.get("time_limit")
    for name, pattern in ((".timelimit", r"\S+"), ("domjudge-problem.ini", r"(?m)^timelimit\s*=\s*\S+")):
        if seconds is None and (folder / name).is_file():
            setting = re.search(pattern, read_text(folder / name, "time limit"))
            seconds = setting[0].rpartition("=")[2].strip(" '\"") if setting else None
    return {"time_limit_s": seconds, "memory_mb": limits.get("memory", _DEFAULT_MEMORY_MB)}


def _read_case_flags(input_file: Path, package: Path, constants: Mapping[str, str]) -> str:
    """Return a case's flags for the validator. Raises BadInput if the program needs more than its standard input."""
    groups = [group for group in input_file.parents if group.is_relative_to(package / "data")]
    config_files = [input_file.with_suffix(".yaml"), *(group / name for group in groups for name in _GROUP_CONFIGS)]

    # A case inherits the settings that it lacks from the groups above it.
    settings: dict[str, Any] = {}
    for file in filter(Path.is_file, config_files):
        config = _read_config(file, constants)
        config.setdefault("output_validator_args", config.get("output_validator_flags"))
        settings = {key: value for key, value in config.items() if value is not None} | settings

    case = input_file.relative_to(package).with_suffix("")
    if settings.get("args"):
        raise BadInput(f"the case {case} gives the program arguments (args), which is not supported")
    if input_file.with_suffix(".files").is_dir():
        raise BadInput(f"the case {case} gives the program files ({case.name}.files/), which is not supported")

    flags = settings.get("output_validator_args", "")
    return shlex.join(map(str, flags)) if isinstance(flags, list) else str(flags)


def _has_validator(folder: Path, config: dict[str, Any]) -> bool:
    return "custom" in str(config.get("validation")) or os.path.lexists(folder / "output_validator")


def _read_checker(folder: Path, config: dict[str, Any], constants: Mapping[str, str]) -> Row | None:
    """Read the package's output validator, or return None if it uses the default one."""
    if not _has_validator(folder, config):
        return None

    files = [file for name in ("output_validator", "output_validators") for file in list_files(folder / name)]
    sources = [file for file in files if find_language(file)]
    if len(sources) != 1:
        names = ", ".join(file.name for file in sources) or "none"
        raise BadInput(f"its output validator must be one source file, with any headers, but it has {names}")

    language = find_language(sources[0])
    code = _inline_headers(sources[0], set()) if language in ("c", "cpp") else read_source(sources[0])
    return {"language": language, "code": fill_constants(code, constants), "protocol": "kattis"}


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
