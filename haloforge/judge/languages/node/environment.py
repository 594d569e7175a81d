"""A project's own Node, `node_modules` and test runner: vitest, jest, mocha, or that of `node:test`.

Of a test script's flags, those are kept that decide how tests run, and not which ones or what is reported.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import re
import shlex
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from posixpath import basename, dirname, normpath
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.judge.languages.node.packages import list_copies
from haloforge.judge.verifiers.projects.layout import is_inside, list_members
from haloforge.judge.verifiers.projects.request import Request
from haloforge.judge.verifiers.projects.stored import Environment, digest_file
from haloforge.judge.verifiers.projects.workspace import PROJECT
from haloforge.judge.verifiers.toolchain import find_tool_path, is_visible, list_tool_folders

VITEST, JEST, MOCHA, NODE_TEST = RUNNERS = "vitest", "jest", "mocha", "--test"
"""The word in a command that says which runner it is."""
_NODE_VALUES = (
    r"import|require|(?:experimental-)?loader|conditions|env-file[a-z-]*|unhandled-rejections|disable-warning"
)
_NODE_SWITCHES = (
    r"experimental-(?!test-coverage).*|no-(?:experimental-.*|warnings|strip-types)|expose.gc|harmony.*|\w+-deprecation"
    r"|enable-source-maps|preserve-symlinks|openssl-legacy-provider|allow.natives.syntax|stack.size"
)
_KEPT = {
    VITEST: (
        r"c|r|config|environment|project|workspace|dir|root|mode|pool|(?:test|hook)-?timeout",
        r"globals|dom|dangerously.*",
    ),
    JEST: (
        r"c|config|env|preset|root-?dir|roots|select-?projects|setup-?files.*|global.*|transform.*|module.*"
        r"|test-?(?:environment.*|timeout|match|regex)",
        r"force-?exit|(?:clear|reset|restore)-?mo\w+",
    ),
    MOCHA: (
        rf"[rutn]|config|ui|timeout|file|node-option|globals?|{_NODE_VALUES}",
        rf"exit|check-leaks|{_NODE_SWITCHES}",
    ),
    NODE_TEST: (rf"test-(?:timeout|global-setup)|{_NODE_VALUES}", rf"test-force-exit|{_NODE_SWITCHES}"),
}
"""For each runner, the names of the flags that take a value, and of those that take none."""
_LONG_NAMES = {"-r": "--require", "-C": "--conditions"}
log = logging.getLogger("haloforge")

HAS_SPEC = "HALOFORGE_MOCHA_SPEC"
"""The variable that is set if mocha's config may name test files, which mocha adds to those of its command."""
_ENTRIES = {
    VITEST: ("vitest/vitest.mjs",),
    JEST: ("jest/bin/jest.js",),
    MOCHA: ("mocha/bin/mocha.js", "mocha/bin/mocha"),
}
_DEPENDENCIES = ("dependencies", "devDependencies", "peerDependencies")
_BUILDS = ("dist", "build", "lib", "out", "es", "esm", "cjs")
_RECORDS = (".package-lock.json", ".pnpm/lock.yaml", ".yarn-integrity", ".yarn-state.yml")
_CACHES = (".cache", ".vite", ".vite-temp", ".vitest", ".tmp")
"""Cache folders in node_modules, which may hold the project's transpiled source."""


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Node tests in `folder`. Raises BadInput or MissingTool."""
    here = request.root / folder
    package = _read_package(here / "package.json")
    runner, words, at = _find_runner(request.options.test_command, package.get("scripts") or {})
    stores = [above / "node_modules" for above in (here, *here.parents) if above.is_relative_to(request.root)]
    stores += [
        request.root / dirname(name) / "node_modules" for name in request.files.copied if name.endswith("/package.json")
    ]
    stores = [store for store in dict.fromkeys(stores) if store.is_dir()]
    if (package.get("dependencies") or runner != NODE_TEST) and not stores:
        raise BadInput(f"{here} has no node_modules; run `npm install` there, or your package manager's own command")
    copied = (name.partition("node_modules/") for name in request.files.copied)
    tracked = {request.root / above / store for above, store, _ in copied if store}
    node = find_tool_path("node")
    node_flags, flags = split_flags(runner, words, at)
    command = [node, *node_flags]
    if runner == NODE_TEST:
        command.append(NODE_TEST)
    else:
        entry = next((store / one for store in stores for one in _ENTRIES[runner] if (store / one).exists()), None)
        if entry is None:
            raise BadInput(f"{runner} is not in {stores[0]}; run `npm install` with the dependencies for development")
        command.append(str(entry.resolve()))
    shown = [*list_tool_folders(["node"]), *(str(store.resolve()) for store in stores)]
    hidden = [store.resolve() / name for store in stores for name in (*_CACHES, str(package.get("name") or ".cache"))]
    manifests = [name for name in list_members(request.root) if name.endswith(".json")]
    members = {dirname(name): _read_package(request.root / name) for name in manifests}
    own = [package, *(members[dirname(name)] for name in manifests if is_inside(name, folder))]
    hidden += list_copies([store.resolve() for store in stores], {str(one.get("name", "")) for one in own})
    hidden = [path for path in dict.fromkeys(hidden) if not set(hidden).intersection(path.parents)]
    variables = dict(word.split("=", 1) for word in words if re.match(r"[A-Z_][A-Z_\d]*=", word))
    has_mocharc = any(".mocharc" in name for name in request.files.copied)
    if runner == MOCHA and ("mocha" in package or "--config" in " ".join(flags) or has_mocharc):
        variables[HAS_SPEC] = "1"
    return Environment(
        list(_drop_private_files([*command, *flags], request, folder)),
        {"PATH": f"{dirname(node)}:/usr/local/bin:/usr/bin:/bin", **variables, **request.variables},
        [path for path in shown if not is_visible(path)],
        [*(str(path) for path in hidden if path.exists() and not path.is_symlink()), *request.hide_project(shown)],
        dict(_list_siblings_builds(request, folder, members)),
        dict(link for store in stores if store not in tracked for link in _list_links(store, request.root)),
    )


def _drop_private_files(command: list[str], request: Request, folder: str) -> Iterator[str]:
    """Yield the command without each `--env-file` that the sandbox lacks, since Node would not start."""
    for word in command:
        flag, _, file = word.partition("=")
        if flag == "--env-file" and normpath(f"{folder}/{file}") not in request.files.copied:
            log.warning("the tests run without %s, which git does not track; set its variables by --env", file)
        else:
            yield word


def name_runner(command: list[str]) -> str:
    """Return the test runner that an environment's command starts."""
    entries = [(runner, entry.partition("/")[2]) for runner, paths in _ENTRIES.items() for entry in paths]
    started = (runner for runner, end in entries if any(word.endswith(end) for word in command))
    return NODE_TEST if NODE_TEST in command else next(started, VITEST)


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    """Yield the versions of each node_modules' top-level packages, and digests of the package manager's records."""
    for store in (path for path in environment.shown if path.endswith("/node_modules")):
        records = [f"{store}/{name}" for name in _RECORDS if os.path.exists(f"{store}/{name}")]
        yield from ((record, digest_file(record)) for record in records)
    for name, target in environment.links.items():
        with contextlib.suppress(OSError, BadInput):
            if target.startswith("/"):
                changed_ns = os.stat(f"{target}/package.json").st_ctime_ns
                yield name.removeprefix(f"{PROJECT}/").replace("node_modules/", ""), _read_version(target, changed_ns)


@lru_cache(maxsize=8192)
def _read_version(folder: str, changed_ns: int) -> str:
    return str(_read_package(Path(folder, "package.json")).get("version"))


def _read_package(file: Path) -> dict[str, Any]:
    try:
        package = json.loads(read_text(file, "package.json"))
    except ValueError as e:
        raise BadInput(f"{file} is not JSON: {e}") from e
    if not isinstance(package, dict):
        raise BadInput(f"{file} holds no JSON object")
    return package


def has_runner(manifest: Path) -> bool:
    """Return whether one of the manifest's scripts names a test runner."""
    try:
        return bool(_find_runner(None, _read_package(manifest).get("scripts") or {}))
    except BadInput:
        return False


def _list_siblings_builds(request: Request, folder: str, packages: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the built files of the workspace members that `folder` depends on. Its own would hold the answers."""
    folders = {package.get("name"): one for one, package in packages.items()}
    copied = set(request.files.copied)
    needed = [folder] if folder in packages else []
    for one in needed:  # grows
        names = (name for field in _DEPENDENCIES for name in packages[one].get(field) or ())
        needed += [sibling for sibling in dict.fromkeys(map(folders.get, names)) if sibling and sibling not in needed]
    for file in (file for one in needed[1:] for build in _BUILDS for file in (request.root / one / build).rglob("*")):
        name = file.relative_to(request.root).as_posix()
        if name not in copied and file.is_file() and file.resolve() == file and not file.name.startswith("."):
            yield name, str(file)


def _find_runner(command: str | None, scripts: dict[str, str]) -> tuple[str, list[str], int]:
    """Return the runner named by the command or else by a script (`test` first), its command and its index there."""
    names = sorted((name for name in scripts if re.search("test|unit", name)), key=lambda name: name != "test")
    asked = re.fullmatch(r"(?:npm|pnpm|yarn)(?: run)? (\S+)", command or "")
    lines = [scripts.get(asked[1], "")] if asked else [command] if command else [scripts[name] for name in names]
    for line in re.split(r"&&|\|\||;", ";".join(lines)):
        try:
            words = shlex.split(line)
        except ValueError:
            continue
        called = [re.sub(r".*/|^_|\.m?js$", "", word) for word in words]
        if runner := next((runner for runner in RUNNERS if runner in called), None):
            return runner, words, called.index(runner)
    what = f"--test-command is {command!r}" if command else f"its script `test` is {scripts.get('test')!r}"
    raise BadInput(f"{what}; tests are run by vitest, jest, mocha or `node --test`: name one of them by --test-command")


def _list_links(store: Path, root: Path) -> Iterator[tuple[str, str]]:
    """The sandbox's node_modules is a folder of links, so runners can write their caches into it.

    A package of the project's own workspace leads to the sandbox's copy of it.
    """
    for entry in [*store.glob("[!@]*"), *store.glob("@*/*")]:
        name = normpath(f"{PROJECT}/{entry.relative_to(root)}")
        target = entry.resolve()
        if target.is_relative_to(root) and "node_modules" not in target.relative_to(root).parts:
            yield name, os.path.relpath(target, entry.parent)
        elif entry.name not in _CACHES:
            yield name, str(target)


def split_flags(runner: str, words: list[str], at: int) -> tuple[list[str], list[str]]:
    """Return the kept flags of Node and of the runner, which is `words[at]`. A wrapper's flags, as c8's, are lost."""
    spelled = [_LONG_NAMES.get(word, word) for word in words]
    programs = [
        n
        for n, (before, word) in enumerate(pairwise(["", *spelled[:at]]))
        if basename(word).endswith(("node", "tsx"))
        and not re.match(f"--(?:{_NODE_VALUES})$", before)
        and "=" not in word
    ]
    start = max(programs, default=at)
    loader = ["--import=tsx"] if basename(words[start]) == "tsx" else []
    if runner == NODE_TEST:
        return [*loader, *_keep(NODE_TEST, spelled[start:])], []
    return [*loader, *_keep(NODE_TEST, spelled[start:at])], list(_keep(runner, words[at:]))


def _keep(runner: str, words: list[str]) -> Iterator[str]:
    """Yield the runner's kept flags. A long flag and its value become one word."""
    valued, switches = _KEPT[runner]
    for word, following in pairwise([*words, ""]):
        if re.fullmatch(f"--?(?:{valued}|{switches})", word.partition("=")[0], re.I if word[:2] == "--" else 0):
            if "=" in word or not re.fullmatch(f"--?(?:{valued})", word, re.I):
                yield word
            else:
                yield from [f"{word}={following}"] if word[:2] == "--" else [word, following]
