"""Locate the JDK and JUnit."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from haloforge.judge.languages.java import JUNIT_ENGINES
from haloforge.judge.verifiers.toolchain import Tool, find_tool_path, make_tool

_JUNIT_JARS = (
    "junit-jupiter-api", "junit-jupiter-engine", "junit-jupiter-params", "junit-platform-commons",
    "junit-platform-engine", "junit-platform-launcher", "opentest4j", "apiguardian-api", "univocity-parsers",
)  # fmt: skip


def list_folders() -> Iterator[str]:
    if home := os.environ.get("JAVA_HOME"):
        yield f"{home}/bin"


def locate_in_jdk(path: str) -> Tool | None:
    home = Path(path).resolve().parents[1]
    is_jdk = (home / "lib/modules").exists()
    return make_tool(home, "bin/javac", ["bin/java", "lib", "conf", "release"]) if is_jdk else None


def find_jdk_program(name: str) -> str:
    """Return the path of `java` or `javac`, both from the same JDK. Raises MissingTool."""
    return str(Path(find_tool_path("javac")).resolve().with_name(name))


def list_settings() -> tuple[str, ...]:
    """Return the configuration folders in /etc that a distribution's JDK links to."""
    folders = [*Path("/etc").glob("java*"), *Path("/etc").glob("crypto-policies")]
    return tuple(sorted(map(str, folders)))


def list_junit_jars() -> list[str]:
    """Return the jars of JUnit 5, or [] if it is not installed."""
    engine = next(map(Path, filter(os.path.exists, JUNIT_ENGINES)), None)
    if engine is None:
        return []
    # [aou] matches folders for apiguardian, opentest4j and univocity.
    folders = [engine.parent, Path("/usr/share/java"), *Path("/usr/share/java").glob("[aou]*/")]
    jars = []
    for name in _JUNIT_JARS:
        candidates = (f"{folder}/{name}.jar" for folder in folders)
        jar = next(filter(os.path.exists, candidates), None)
        if jar:
            jars.append(jar)
    return jars


def read_jdk_version(path: str) -> str:
    lines = (Path(path).resolve().parents[1] / "release").read_text().splitlines()
    return dict(line.partition("=")[::2] for line in lines).get("JAVA_VERSION", "").strip('"')
