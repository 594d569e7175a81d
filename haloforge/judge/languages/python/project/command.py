"""Choose the command that runs a Python project's tests: the owner's, else Django's, pytest or unittest."""

from __future__ import annotations

import re
from posixpath import basename, relpath

from haloforge.core.errors import BadInput
from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.languages.python.interpreter import Interpreter
from haloforge.judge.languages.python.project.suite import INSIDE

DJANGO_VARIABLE = "DJANGO_SETTINGS_MODULE"
_PYTEST_CONFIGS = ("pytest.ini", "pyproject.toml", "setup.cfg", "tox.ini")
_SETTINGS_MENTION = re.compile(
    rf"""(?:{DJANGO_VARIABLE}["']?\]?\s*[=,:]|--settings[= ]|--ds[= ])\s*["']?([A-Za-z_][\w.]*)"""
)
"""A mention of Django's settings module, in the environment variable or a flag. The group is the module."""
_DEFINES_TEST_CASE = re.compile(r"(?m)^class \w+\(.*TestCase\b")
_SETTINGS_FILE = re.compile(r"(?:\w+/)*(?:test\w*/(?:\w+/)?settings|test_?settings|settings/test\w*)\.py")


class _PartFiles:
    """The files of one part of a project, by their paths from its folder."""

    def __init__(self, request: Request, folder: str) -> None:
        self._folder = request.root / folder
        self.names = [relpath(name, folder) for name in request.files.copied if layout.is_inside(name, folder)]

    def read(self, *wanted: str) -> str:
        """Return the joined texts of these files, skipping any that the part does not have."""
        files = (self._folder / name for name in wanted if name in self.names)
        return "\n".join(file.read_text(errors="replace") for file in files if file.is_file())


def choose_command(request: Request, folder: str, interpreter: Interpreter) -> tuple[list[str], dict[str, str]]:
    """Return the test command and the environment variables that it needs. Raises BadInput."""
    if request.options.test_command:
        return ["/bin/sh", "-c", request.to_sandbox_paths(request.options.test_command)], {}

    python = str(interpreter.path)
    files = _PartFiles(request, folder)
    settings = ""
    if interpreter.has("django"):
        settings = _find_django_settings(files)
        if not _is_django_left_to_pytest(interpreter, files):
            arguments = _choose_django_runner(files, request.options.variables.get(DJANGO_VARIABLE, settings))
            if arguments:
                return [python, *arguments], {}

    # If `chosen` stays empty, the runner gets all tests or finds them itself.
    tests = [name for name in files.names if layout.is_test_file(name) and name.endswith(".py")]
    only = relpath(request.subfolder, folder)
    if not tests and "python_files" not in files.read(*_PYTEST_CONFIGS):
        chosen = _list_test_case_files(files)
    elif only == ".":
        chosen = []
    else:
        chosen = [name for name in tests if layout.is_inside(name, only)]

    if interpreter.has("pytest"):
        paths = [only] if chosen and tests else chosen
        lacks_settings = settings and DJANGO_VARIABLE not in files.read(*_PYTEST_CONFIGS)
        variables = {DJANGO_VARIABLE: settings} if lacks_settings and interpreter.has("pytest_django") else {}
        return [python, "-m", "pytest", *paths], variables

    text = files.read(*tests)
    if "TestCase" not in text and re.search(r"(?m)^(?:async )?def test|^import pytest", text):
        raise BadInput(f"its tests are for pytest, which {python} lacks; install it there, or name another by --python")
    return [python, "-m", f"{INSIDE}.with_unittest", *(chosen or tests)], {}


def _list_test_case_files(files: _PartFiles) -> list[str]:
    """Return the files that define a TestCase but are not named like tests. unittest finds them via an __init__.py."""
    modules = [name for name in files.names if name.endswith(".py") and layout.belongs_to_tests(name)]
    return [name for name in modules if _DEFINES_TEST_CASE.search(files.read(name))]


def _is_django_left_to_pytest(interpreter: Interpreter, files: _PartFiles) -> bool:
    """Whether pytest is there, with a plugin or a conftest.py that sets Django up."""
    if not interpreter.has("pytest"):
        return False
    conftests = [name for name in files.names if basename(name) == "conftest.py"]
    return interpreter.has("pytest_django") or "django" in files.read(*conftests)


def _choose_django_runner(files: _PartFiles, settings: str) -> list[str]:
    """Return Python's arguments for the project's runtests.py, else for Django's runner; [] without settings."""
    for script in ("runtests.py", "tests/runtests.py"):
        if "django" in files.read(script):
            return [script]
    if not settings:
        return []

    start = ["manage.py"] if "manage.py" in files.names else ["-m", "django"]
    return [*start, "test", "--noinput", f"--settings={settings}"]


def _find_django_settings(files: _PartFiles) -> str:
    """Return the settings module that the project's scripts name, else one found among its tests."""
    for name in (*_PYTEST_CONFIGS, "Makefile", "noxfile.py", "manage.py"):
        if match := _SETTINGS_MENTION.search(files.read(name)):
            return match[1]

    paths = [name for name in files.names if _SETTINGS_FILE.fullmatch(name) and "INSTALLED_APPS" in files.read(name)]
    return min(paths, key=len, default="").removesuffix(".py").replace("/", ".")
