"""Reads Exercism's exercise folders (exercises/practice/NAME) as rows of tests_kind `files`."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import parse_language

EXERCISE_CONFIG = Path(".meta", "config.json")
_EXCLUDED_FOLDERS = (".meta", ".docs", ".approaches", ".articles", "target")


def find_exercises(folder: Path) -> list[Path]:
    return sorted(config.parent.parent for config in folder.rglob(str(EXERCISE_CONFIG)))


def read_exercise(folder: Path) -> dict[str, Any]:
    """Read an exercise as a row: its instructions and stub as the prompt, with all files except the solution.

    Raises:
        BadInput: the folder is no exercise, is not in Go, Rust or Python, or asks for several source files.
    """
    try:
        files = json.loads((folder / EXERCISE_CONFIG).read_text(encoding="utf-8"))["files"]
        solution_files = list(files["solution"])
        test_files = list(files["test"])
    except (OSError, ValueError, KeyError, TypeError) as e:
        raise BadInput(
            f"{folder} is not an exercise folder: {EXERCISE_CONFIG} has no files.solution and files.test ({e!r})"
        ) from e

    sources = [name for name in solution_files if parse_language(PurePosixPath(name).suffix.lstrip("."))]
    language = parse_language(PurePosixPath(sources[0]).suffix.lstrip(".")) if sources else None
    if language not in ("go", "rust", "python"):
        raise BadInput(
            f"{folder} asks for {', '.join(solution_files)}; only exercises in Go, Rust and Python are supported"
        )
    if len(sources) != 1:
        raise BadInput(f"{folder} asks for {len(sources)} files ({', '.join(sources)}), but an answer is one file")

    project_files = {}
    for path in sorted(folder.rglob("*")):
        relative = path.relative_to(folder)
        if path.is_file() and relative.parts[0] not in _EXCLUDED_FOLDERS:
            with suppress(UnicodeDecodeError):  # bytecode, or a built test
                project_files[relative.as_posix()] = path.read_text(encoding="utf-8")
    missing = [name for name in test_files if name not in project_files]
    if missing:
        raise BadInput(f"{folder}: the test files {', '.join(missing)} are missing")

    stub = project_files.pop(sources[0], "")
    documents = [folder / ".docs" / name for name in ("introduction.md", "instructions.md", "instructions.append.md")]
    prompt = "\n\n".join(path.read_text(encoding="utf-8").strip() for path in documents if path.is_file())
    if stub.strip():
        prompt += f"\n\nWrite the whole of `{sources[0]}`, which begins as:\n\n```{language}\n{stub.rstrip()}\n```"
    return {
        "id": f"exercism-{language}/{folder.name}",
        "prompt": prompt + "\n",
        "language": language,
        "tests_kind": "files",
        "files": project_files,
        "code_path": sources[0],
        "cmd": _command(language, test_files, project_files),
    }


def _command(language: str, test_files: list[str], project_files: dict[str, str]) -> str:
    """Return the shell command that runs an exercise's tests."""
    if language == "go":
        return "go test ./..."
    if language == "rust":  # all but the first test of an exercise are marked #[ignore]
        return "cargo test --offline -- --include-ignored"
    if any("pytest" in project_files[name] for name in test_files):
        return "python -m pytest " + " ".join(test_files)
    return "python -m unittest " + " ".join(
        PurePosixPath(name).with_suffix("").as_posix().replace("/", ".") for name in test_files
    )
