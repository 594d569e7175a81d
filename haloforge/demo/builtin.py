"""Resolves `builtin:` names to tasks and models that haloforge generates on first use, under HALOFORGE_HOME."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.demo import functions, programs
from haloforge.demo.build import LanguageDemo, choose_demo
from haloforge.demo.folder import DemoFolder
from haloforge.demo.languages import PYTHON, PYTHON_FORGING, C, Language
from haloforge.demo.vision.build import VisionDemo

DEMO_LANGUAGES: dict[str, Language] = {
    paths.BUILTIN_PREFIX + "practice/": C,
    paths.BUILTIN_PREFIX + "practice_python/": PYTHON,
    paths.BUILTIN_PREFIX + "practice_forging/": PYTHON_FORGING,
}
"""The language of each demo, by name prefix."""
VISION_PREFIX = paths.BUILTIN_PREFIX + "practice_vision/"
DEMO_PREFIXES = (*DEMO_LANGUAGES, VISION_PREFIX)
TASK_PREFIXES = (functions.FUNCTIONS_PREFIX, programs.PROGRAMS_PREFIX)
"""The prefixes of the built-in task sets meant for pretrained models, which belong to no demo."""


def find_builtin_demo(names: Iterable[str | None], begun_with: str | None = None) -> DemoFolder | None:
    """Return the demo that these names refer to, or None. Its data is written if needed. Raises BadInput.

    Args:
        begun_with: for a resumed run, the digest of its base model.
    """
    demos = set()
    for name in names:
        if name and name.startswith(paths.BUILTIN_PREFIX) and not name.startswith(TASK_PREFIXES):
            demos.add(_find_demo_prefix(name))

    if len(demos) > 1:
        raise BadInput(
            f"{' and '.join(sorted(demos))} are in one config; a run can use only one of them, for its prompts and its "
            "base"
        )
    if VISION_PREFIX in demos:
        with _writing_home() as home:
            return VisionDemo(home).write_data()
    return ensure_practice(DEMO_LANGUAGES[demos.pop()], begun_with) if demos else None


def _find_demo_prefix(name: str) -> str:
    for prefix in DEMO_PREFIXES:
        if name.startswith(prefix):
            return prefix
    valid_prefixes = " or ".join(f"{prefix}…" for prefix in (*DEMO_PREFIXES, *TASK_PREFIXES))
    raise BadInput(f"{name!r} is not built in; use {valid_prefixes}")


def ensure_practice(language: Language, begun_with: str | None = None) -> LanguageDemo:
    """Return a language's demo, writing its data if needed. The arguments are those of `choose_demo`."""
    with _writing_home() as home:
        return choose_demo(home, language, begun_with).write_data()


@contextmanager
def _writing_home() -> Iterator[Path]:
    try:
        yield paths.home()
    except OSError as e:
        remedy = "set it to another folder"
        raise BadInput(f"cannot write to HALOFORGE_HOME ({paths.home()}): {e.strerror}; {remedy}") from e


def find_builtin_file(name: str, what: str, demo: DemoFolder | None = None) -> Path:
    """Return the task file for a `builtin:` name, writing it if needed. Raises BadInput for an unknown name.

    Args:
        what: what error messages call the tasks.
        demo: the demo that holds the file. None: it is looked up from the name, and written if needed.
    """
    if name.startswith(functions.FUNCTIONS_PREFIX):
        with _writing_home() as home:
            file = functions.find_builtin_file(name, home)
        valid_names = [functions.FUNCTIONS_PREFIX + file_name for file_name in functions.FUNCTION_FILES]
    elif name.startswith(programs.PROGRAMS_PREFIX):
        with _writing_home() as home:
            file = programs.find_program_file(name, home)
        valid_names = [programs.PROGRAMS_PREFIX + file_name for file_name in programs.PROGRAM_FILES]
    else:
        demo = demo or find_builtin_demo([name])
        assert demo is not None
        prefix = _find_demo_prefix(name)
        file = demo.folder / name.removeprefix(prefix)
        valid_names = [prefix + path.name for path in sorted(demo.folder.glob("*.jsonl"))]

    if not file.is_file():
        raise BadInput(f"{what} {name!r} is not built in; use one of {', '.join(valid_names)}")
    return file
