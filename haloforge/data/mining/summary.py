"""The lines that end a mining command: the tasks, the parts that they came from, and what was left out."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from os.path import commonpath, dirname, exists
from pathlib import Path
from typing import Any

from haloforge.core.paths import format_path
from haloforge.data.mining.output import Output, read_reasons
from haloforge.data.mining.preparing import name_part
from haloforge.judge.api.projects import STAND_INS_NOTE, TRUST, Part, Project

MAX_LISTED_PATHS = 8


def describe_mining(project: Project, output: Output, file: Path) -> list[str]:
    count = len(output.ids)
    left_out = output.list_left_out()
    kinds = ", ".join(f"{kind} {output.kinds[kind]}" for kind in output.wanted_kinds)
    lines = [f"{count} tasks: {format_path(file)}"]
    if count:
        files = {path for path, _ in output.functions}
        lines += [
            f"  {kinds}; in {len(output.functions)} functions of {len(files)} files",
            f"  trust {TRUST}: {count} of {count} share a process with their tests",
            f"  the project is stored in {format_path(output.folder)}; keep it beside the tasks",
        ]
    if stand_ins := project.notes.get(STAND_INS_NOTE):
        lines.append(f"  keys and passwords replaced by stand-ins: {len(stand_ins)}")

    for part in project.parts:
        lines += _describe_part(part, project.notes["dropped"][name_part(part.folder, part.language)])
    lines += [f"not taken: {name}: {reason}" for name, reason in project.notes["refused"].items()]
    return lines + [f"left out: {line}" for line in left_out.describe()]


def _describe_part(part: Part, dropped: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    environment = part.environment
    by_file = part.setup.get("passing")
    count = sum(len(by_file[file]) for file in part.tests) if by_file else len(part.tests)
    yield f"taken: {name_part(part.folder, part.language)}, with {count} tests"
    for line in read_reasons(dropped).describe():
        yield f"  tests dropped: {line}"

    prefixes: dict[str, list[str]] = {}
    for path in environment.shown:
        prefixes.setdefault(dirname(path), []).append(path)
    if prefixes:
        yield f"  environment, read-only: {_name_paths([commonpath(paths) for paths in prefixes.values()])}"
    if environment.built:
        yield f"  built or generated, not stored: {', '.join(environment.built)}"

    hidden = [str(Path(path).resolve()) for path in environment.hidden if exists(path)]
    if hidden:
        distinct = list(dict.fromkeys(hidden))
        yield f"  hidden from answers: {_name_paths(distinct)}"


def _name_paths(paths: Sequence[str]) -> str:
    listed = ", ".join(format_path(Path(path)) for path in paths[:MAX_LISTED_PATHS])
    if len(paths) > MAX_LISTED_PATHS:
        listed += f" and {len(paths) - MAX_LISTED_PATHS} more"
    return listed
