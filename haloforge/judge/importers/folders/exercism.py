"""Reads Exercism's exercise folders (exercises/practice/NAME) as rows."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path, PurePosixPath
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.folders.folder_files import read_source, refuse_gaps, walk_folders
from haloforge.judge.languages import LANGUAGES, get_title
from haloforge.judge.languages.gnu.includes import is_header, is_source
from haloforge.judge.languages.gnu.own_headers import join_header_and_source

EXERCISE_CONFIG = Path(".meta", "config.json")
_EXCLUDED_FOLDERS = (".meta", ".docs", ".approaches", ".articles", "target")
_TRACK_FLAGS = {
    "c": "-std=c99 -Wall -Wextra -pedantic -Werror -Wmissing-declarations",
    "cpp": "-std=c++17 -Wall -Wextra -Wpedantic -Werror",
}
"""The flags in the tracks' own makefile and CMakeLists.txt, which are not run."""
_TEST_FLAGS = {"c": "-DUNITY_SUPPORT_64 -DUNITY_INCLUDE_DOUBLE", "cpp": "-pthread"}
"""What the tests of some exercises need besides."""
_PROJECT_LANGUAGES = ("go", "rust", "python")
"""The tracks whose exercises are tested as projects, by the track's own command."""
_LANGUAGES = (*_TRACK_FLAGS, *_PROJECT_LANGUAGES, *(name for name, known in LANGUAGES.items() if known.exercism_skip))
_IMPORT_LINE = re.compile(r"^import [\w.* ]+;[ \t]*\n", re.M)


def find_exercises(folder: Path) -> list[Path]:
    """List the exercises in and below the folder. A track's `concepts` have the same config, but are only texts."""
    with_config = [inner for inner, _ in walk_folders(folder) if os.path.isfile(inner / EXERCISE_CONFIG)]
    return sorted(exercise for exercise in with_config if exercise.parent.name != "concepts")


def read_exercise(folder: Path) -> dict[str, Any]:
    """Read an exercise as a row: its instructions and stub as the prompt, with all files except the solution.

    Raises:
        BadInput: the folder is no exercise, is in another language, or asks for several source files.
    """
    try:
        listed = json.loads(read_source(folder / EXERCISE_CONFIG))["files"]
        solution_files = list(listed["solution"])
        test_files = list(listed["test"])
        example_files = list(listed.get("example") or listed.get("exemplar") or ())
    except (OSError, ValueError, KeyError, TypeError) as e:
        raise BadInput(
            f"{folder} is not an exercise folder: {EXERCISE_CONFIG} has no files.solution and files.test ({e!r})"
        ) from e

    code_files = [name for name in solution_files if _find_language(name)]
    sources = [name for name in code_files if not is_header(name)] or code_files
    language = _find_language(sources[0]) if sources else None
    if language not in _LANGUAGES:
        raise BadInput(
            f"{folder} asks for {', '.join(solution_files)}; haloforge runs the tests of the tracks for "
            f"{', '.join(map(get_title, _LANGUAGES))}"
        )
    if len(sources) != 1 and not LANGUAGES[language].exercism_skip:
        raise BadInput(f"{folder} asks for {len(sources)} files ({', '.join(sources)}), but an answer is one file")

    # An answer could include an example solution that lies outside .meta.
    files = {name: text for name, text in _read_files(folder).items() if name not in example_files}
    missing = [name for name in test_files if name not in files]
    if missing or not test_files:
        raise BadInput(f"{folder}: the test files {', '.join(missing)} are missing")

    documents = [folder / ".docs" / name for name in ("introduction.md", "instructions.md", "instructions.append.md")]
    prompt = "\n\n".join(read_source(path).strip() for path in documents if path.is_file())
    if language in _TRACK_FLAGS:
        language = _find_language(test_files[0]) or language  # a header's suffix does not tell C from C++
        flags = _choose_flags(files, language)
        prompt += _ask_for_files({name: files.get(name, "") for name in code_files}, language, flags)
        checks = _read_c_checks(files, test_files, sources[0])
        checks["code_path"] = sources[0]
        checks["cflags"] = f"{flags} {_TEST_FLAGS[language]}"
        checks["reference"] = _read_c_example([folder / name for name in example_files], sources[0])
    elif language not in _PROJECT_LANGUAGES:
        stubs = {name: files.get(name, "") for name in (*sources, *_list_helpers(files, sources, test_files, folder))}
        prompt += _ask_for_one_block(stubs, language)
        tests = _join_files([files[name] for name in test_files])
        checks = {"tests_kind": "append_main", "tests": re.sub(LANGUAGES[language].exercism_skip, "", tests)}
        checks["reference"] = _read_example([folder / name for name in example_files], stubs)
    else:
        stub = files.pop(sources[0], "")
        if stub.strip():
            prompt += f"\n\nWrite the whole of `{sources[0]}`, which begins as:\n\n```{language}\n{stub.rstrip()}\n```"
        checks = {"tests_kind": "files", "files": files, "cmd": _command(language, test_files, files)}
        checks["code_path"] = sources[0]

    name = folder.name or folder.resolve().name
    return {
        "id": f"exercism-{language}/{name}",
        "prompt": prompt + "\n",
        "language": language,
        **checks,
    }


def _find_language(name: str) -> str | None:
    return parse_language(PurePosixPath(name).suffix.lstrip("."))


def _read_files(folder: Path) -> dict[str, str]:
    excluded = {folder / name for name in _EXCLUDED_FOLDERS}
    paths = sorted(path for _, inner in walk_folders(folder, skip=excluded.__contains__) for path in inner)
    refuse_gaps(paths)

    files = {}
    for path in filter(Path.is_file, paths):
        try:
            files[path.relative_to(folder).as_posix()] = read_source(path)
        except BadInput:
            if _find_language(path.name):  # any other file is bytecode, or a built test
                raise
    return files


def _choose_flags(files: dict[str, str], language: str) -> str:
    """Return the track's flags, without the warnings that this exercise's build script switches off."""
    script = files.get("CMakeLists.txt") or files.get("makefile") or ""
    return " ".join([_TRACK_FLAGS[language], *dict.fromkeys(re.findall(r"-Wno-[\w=-]+", script))])


def _ask_for_files(stubs: dict[str, str], language: str, flags: str) -> str:
    """Return the end of a C or C++ prompt: the files to write, the header first."""
    names = sorted(stubs, key=is_source)
    text = f"\n\nWrite the whole of {' and '.join(f'`{name}`' for name in names)}, each in a code block of its own. "
    text += f"They are compiled with `{flags}`."
    for name in names:
        if stubs[name].strip():
            text += f"\n\n`{name}` begins as:\n\n```{language}\n{stubs[name].rstrip()}\n```"
    return text


def _read_c_checks(files: dict[str, str], test_files: list[str], source: str) -> dict[str, Any]:
    """Return the fields with a C or C++ exercise's tests, the headers that they include, and their framework."""
    included = {
        name: text
        for name, text in files.items()
        if (is_header(name) or is_source(name)) and name not in (source, *test_files)
    }
    return {
        "tests_kind": "append_main",
        "tests": "\n".join(files[name] for name in test_files),
        "files": included,
    }


def _read_c_example(examples: list[Path], source_name: str) -> str | None:
    """Return the exercise's example solution as one text, or None if it has none."""
    header = "".join(read_source(file) for file in examples if is_header(file.name) and file.is_file())
    source = "".join(read_source(file) for file in examples if is_source(file.name) and file.is_file())
    if header and source:
        return join_header_and_source(header, source, f"{PurePosixPath(source_name).stem}.h")
    return header or source or None


def _list_helpers(files: dict[str, str], sources: list[str], test_files: list[str], folder: Path) -> list[str]:
    """List the source files that an exercise gives beside its stub. The answer must contain them, as it is one file.

    Raises:
        BadInput: the tests or the stub import one by its path, which would then name the answer.
    """
    stub = PurePosixPath(sources[0])
    beside = [name for name in files if PurePosixPath(name).parent == stub.parent and name.endswith(stub.suffix)]
    code = "\n".join(files.get(name, "") for name in (*sources, *test_files))
    helpers = []
    for name in beside:
        stem = re.escape(PurePosixPath(name).stem)
        if name != sources[0] and re.search(rf"""["']\./{stem}(?:\.\w+)?["']""", code):
            raise BadInput(f"{folder} imports {name} beside {sources[0]}, but an answer is one file")
        if name not in (*sources, *test_files) and re.search(rf"\b{stem}\b", code):
            helpers.append(name)
    return helpers


def _ask_for_one_block(stubs: dict[str, str], language: str) -> str:
    """Return the end of a prompt whose answer has the code of all these files."""
    names = " and ".join(f"`{PurePosixPath(name).name}`" for name in stubs)
    text = f"\n\nWrite the whole of {names} in {get_title(language)}, in one code block."
    beginning = _join_files(list(stubs.values())).strip()
    return f"{text} It begins as:\n\n```{language}\n{beginning}\n```" if beginning else text


def _read_example(examples: list[Path], stubs: dict[str, str]) -> str | None:
    """Return the example solution as one text, with the given files that it does not replace."""
    if not examples or not all(map(Path.is_file, examples)):
        return None

    # A track may list only the main file of an example that has several.
    suffix = examples[0].suffix
    own_files = {file.name: read_source(file) for file in sorted(examples[0].parent.glob(f"*{suffix}"))}
    _, *others = stubs
    given = [stubs[name] for name in others if PurePosixPath(name).name not in own_files]
    return _join_files([*own_files.values(), *given])


def _join_files(texts: list[str]) -> str:
    """Join source files, with their imports first."""
    if len(texts) == 1:
        return texts[0]
    imports = dict.fromkeys(line for text in texts for line in _IMPORT_LINE.findall(text))
    return "\n".join(["".join(imports), *(_IMPORT_LINE.sub("", text) for text in texts)])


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
