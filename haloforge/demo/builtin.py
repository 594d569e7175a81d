"""Names that begin with `builtin:`: tasks and models that haloforge makes itself on first use, under HALOFORGE_HOME."""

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
TASK_PREFIXES = (functions.FUNCTIONS_PREFIX, programs.PROGRAMS_PREFIX)
"""The name prefixes of the tasks for real models."""


def find_builtin_demo(names: Iterable[str | None], begun_with: str | None = None) -> DemoFolder | None:
    """Return the demo that these names refer to, or None. Its data is written if needed. Raises BadInput.

    Args:
        begun_with: the digest of the start point of a run that is continued.
    """
    used = set()
    for name in names:
        if name and name.startswith(paths.BUILTIN_PREFIX) and not name.startswith(TASK_PREFIXES):
            prefix = next((prefix for prefix in (*DEMO_LANGUAGES, VISION_PREFIX) if name.startswith(prefix)), None)
            if prefix is None:
                known = " or ".join(f"{prefix}…" for prefix in (*DEMO_LANGUAGES, VISION_PREFIX, *TASK_PREFIXES))
                raise BadInput(f"{name!r} is not built in; use {known}")
            used.add(prefix)
    if len(used) > 1:
        raise BadInput(
            f"{' and '.join(sorted(used))} are in one config; a run can use only one of them, for its prompts and its "
            "base"
        )
    if VISION_PREFIX in used:
        with _writing_home() as home:
            return VisionDemo(home).write_data()
    return ensure_practice(DEMO_LANGUAGES[used.pop()], begun_with) if used else None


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
    """Return the file of tasks that a `builtin:` name means, written if needed. Raises BadInput where there is none.

    Args:
        what: what error messages call the tasks.
        demo: where the demo's tasks are; unset: they are written.
    """
    if name.startswith(functions.FUNCTIONS_PREFIX):
        with _writing_home() as home:
            file = functions.find_builtin_file(name, home)
        known = [functions.FUNCTIONS_PREFIX + each for each in functions.FUNCTION_FILES]
    elif name.startswith(programs.PROGRAMS_PREFIX):
        with _writing_home() as home:
            file = programs.find_program_file(name, home)
        known = [programs.PROGRAMS_PREFIX + each for each in programs.PROGRAM_FILES]
    else:
        demo = demo or find_builtin_demo([name])
        assert demo is not None
        prefix = next(prefix for prefix in (*DEMO_LANGUAGES, VISION_PREFIX) if name.startswith(prefix))
        file = demo.folder / name.removeprefix(prefix)
        known = [prefix + path.name for path in sorted(demo.folder.glob("*.jsonl"))]
    if not file.is_file():
        raise BadInput(f"{what} {name!r} is not built in; use one of {', '.join(known)}")
    return file
