"""The libraries that Java tests import, and the jars of this machine that have them."""

from __future__ import annotations

import re
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.languages.java import JAR_FOLDERS
from haloforge.judge.languages.java.source import TUPLES, list_annotations, list_needed_imports, split_imports
from haloforge.judge.languages.java.tools import list_junit_jars
from haloforge.judge.verifiers.builds import Dependency, find_begun_code, list_search_path
from haloforge.judge.verifiers.toolchain import suggest_installation

_LIBRARY_IMPORT = re.compile(r"import (?:static )?(?!javax?\.|jdk\.|org\.(?:junit|w3c|xml)\.)((?:[a-z_]\w*\.)+)")
"""An import from outside the JDK and JUnit. The group is its package, with a trailing dot."""
_JUNIT_NAME = re.compile(r"\b(org\.junit(?:\.[a-z]\w*)*)\.([A-Z]\w*|\*)")
_JDK_ANNOTATIONS = (
    "Override", "Deprecated", "SuppressWarnings", "SafeVarargs", "FunctionalInterface", "Serial",
    "Retention", "Target", "Inherited", "Documented", "Repeatable",
)  # fmt: skip


class Library(NamedTuple):
    jar: str
    classes: frozenset[str]
    """The simple names of the classes in the imported package."""


def list_packages(imports: Iterable[str]) -> list[str]:
    """Return the packages of these import lines, without the JDK's and JUnit's."""
    matches = map(_LIBRARY_IMPORT.match, imports)
    return sorted({match[1].rstrip(".") for match in matches if match})


@cache
def find_library(package: str) -> Library | None:
    """Return the first jar in CLASSPATH or the system's folders that has the package."""
    jars = []
    for place in map(Path, (*list_search_path("CLASSPATH"), *JAR_FOLDERS)):
        jars += sorted(place.rglob("*.jar")) if place.is_dir() else [place]

    def rank(jar: Path) -> int:
        """The user's jars come before the system's, and those that are named like the package before others."""
        is_of_system = str(jar).startswith("/usr/share")
        has_other_name = not any(word in jar.stem for word in package.split(".")[1:])
        return is_of_system + has_other_name

    for jar in sorted(jars, key=rank):
        if classes := _list_classes(jar, package):
            return Library(str(jar), classes)
    return None


@cache
def list_junit_classes(package: str) -> frozenset[str]:
    """Return the simple names of the classes that the installed JUnit has in a package."""
    return frozenset(name for jar in list_junit_jars() for name in _list_classes(Path(jar), package))


def _list_classes(jar: Path, package: str) -> frozenset[str]:
    in_package = re.compile(re.escape(package.replace(".", "/")) + r"/(\w+)\.class")
    with suppress(OSError, zipfile.BadZipFile), zipfile.ZipFile(jar) as archive:
        return frozenset(match[1] for match in map(in_package.fullmatch, archive.namelist()) if match)
    return frozenset()


def list_dependencies(task: Task) -> Iterator[Dependency]:
    prompt_imports = list_needed_imports(split_imports(find_begun_code(task, "java"))[0], task.tests)
    for package in list_packages([*split_imports(task.tests)[0], *prompt_imports]):
        if find_library(package) is None:
            remedy = f"put its jar into {JAR_FOLDERS[0]} or CLASSPATH; the answer's classes need no import"
            yield Dependency(package, suggest_installation("javatuples") if package == TUPLES else remedy)

    if "org.junit.jupiter" in task.tests and list_junit_jars():
        for name in _list_missing_junit_names(task):
            yield Dependency(name, "the installed JUnit 5 does not have it, so write the tests without it")


def _list_missing_junit_names(task: Task) -> Iterator[str]:
    """Yield the classes and annotations of JUnit 4, or of a newer JUnit 5, that the tests use."""
    mask = mask_literals(task.tests, "java")
    known = {*_JDK_ANNOTATIONS, *re.findall(r"(?<!@)\b\w+", mask), *find_identifiers(task.text)}
    for package, name in _JUNIT_NAME.findall(mask):
        classes = list_junit_classes(package)
        known |= classes
        if not classes or name not in {*classes, "*"}:
            yield f"{package}.{name}"

    for library in filter(None, map(find_library, list_packages(split_imports(task.tests)[0]))):
        known |= library.classes
    yield from (f"@{name}" for name in sorted(list_annotations(mask) - known))
