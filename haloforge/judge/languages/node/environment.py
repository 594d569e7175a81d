"""Find the environment for a Node project's tests: Node, `node_modules` and the runner.

The runner is vitest, jest, mocha or `node:test`. Flags of the project's test script are kept if they affect how tests
run, and dropped if they select tests or shape the report. A "store" is a node_modules folder.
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
from haloforge.judge.kinds.project.layout import is_inside, list_members
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.kinds.project.stored import Environment, digest_file
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.languages.node.packages import list_copies
from haloforge.judge.verifiers.toolchain import find_tool_path, is_visible, list_tool_folders

VITEST = "vitest"
JEST = "jest"
MOCHA = "mocha"
NODE_TEST = "--test"
RUNNERS = (VITEST, JEST, MOCHA, NODE_TEST)
"""The words that identify a runner in a command."""
_NODE_VALUE_FLAGS = (
    r"import|require|(?:experimental-)?loader|conditions|env-file[a-z-]*|unhandled-rejections|disable-warning"
)
_NODE_SWITCHES = (
    r"experimental-(?!test-coverage).*|no-(?:experimental-.*|warnings|strip-types)|expose.gc|harmony.*|\w+-deprecation"
    r"|enable-source-maps|preserve-symlinks|openssl-legacy-provider|allow.natives.syntax|stack.size"
)
_KEPT_FLAGS = {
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
        rf"[rutn]|config|ui|timeout|file|node-option|globals?|{_NODE_VALUE_FLAGS}",
        rf"exit|check-leaks|{_NODE_SWITCHES}",
    ),
    NODE_TEST: (rf"test-(?:timeout|global-setup)|{_NODE_VALUE_FLAGS}", rf"test-force-exit|{_NODE_SWITCHES}"),
}
"""For each runner, two patterns of the flags to keep: those that take a value, and those that take none."""
_LONG_NAMES = {"-r": "--require", "-C": "--conditions"}
log = logging.getLogger("haloforge")

HAS_SPEC = "HALOFORGE_MOCHA_SPEC"
"""This variable is set if mocha's config may name test files, which mocha runs besides those on its command line."""
_ENTRY_SCRIPTS = {
    VITEST: ("vitest/vitest.mjs",),
    JEST: ("jest/bin/jest.js",),
    MOCHA: ("mocha/bin/mocha.js", "mocha/bin/mocha"),
}
_DEPENDENCIES = ("dependencies", "devDependencies", "peerDependencies")
_BUILD_FOLDERS = ("dist", "build", "lib", "out", "es", "esm", "cjs")
_INSTALL_RECORDS = (".package-lock.json", ".pnpm/lock.yaml", ".yarn-integrity", ".yarn-state.yml")
_CACHE_FOLDERS = (".cache", ".vite", ".vite-temp", ".vitest", ".tmp")
"""Cache folders in node_modules, which may hold the project's transpiled source."""


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Node tests in `folder`. Raises BadInput or MissingTool."""
    part_root = request.root / folder
    package = _read_package(part_root / "package.json")
    runner, words, runner_index = _find_runner(request.options.test_command, package.get("scripts") or {})
    stores = _list_stores(request, part_root)
    needs_packages = package.get("dependencies") or runner != NODE_TEST
    if needs_packages and not stores:
        raise BadInput(
            f"{part_root} has no node_modules; run `npm install` there, or your package manager's own command"
        )

    node = find_tool_path("node")
    node_flags, runner_flags = split_flags(runner, words, runner_index)
    entry = NODE_TEST if runner == NODE_TEST else _find_entry(runner, stores)
    command = [node, *node_flags, entry, *runner_flags]

    # The sandbox sees the installed packages, but no installed copy of the code under test.
    manifests = [name for name in list_members(request.root) if name.endswith(".json")]
    members = {dirname(name): _read_package(request.root / name) for name in manifests}
    inner_packages = [members[dirname(name)] for name in manifests if is_inside(name, folder)]
    real_stores = [store.resolve() for store in stores]
    shown = [*list_tool_folders(["node"]), *map(str, real_stores)]
    hidden = _list_hidden_paths(real_stores, package, inner_packages)

    variables = dict(word.split("=", 1) for word in words if re.match(r"[A-Z_][A-Z_\d]*=", word))
    if runner == MOCHA and _has_mocha_config(request, package, runner_flags):
        variables[HAS_SPEC] = "1"

    return Environment(
        command=list(_drop_private_files(command, request, folder)),
        variables={"PATH": f"{dirname(node)}:/usr/local/bin:/usr/bin:/bin", **variables, **request.variables},
        shown=[path for path in shown if not is_visible(path)],
        hidden=[*hidden, *request.list_paths_to_hide(shown)],
        built=dict(_list_siblings_builds(request, folder, members)),
        links=_link_stores(request, stores),
    )


def _list_stores(request: Request, part_root: Path) -> list[Path]:
    """Return the project's node_modules folders: first those that Node searches from `part_root`, then the others."""
    folders = [above for above in (part_root, *part_root.parents) if above.is_relative_to(request.root)]
    folders += [request.root / dirname(name) for name in request.files.copied if name.endswith("/package.json")]
    stores = dict.fromkeys(folder / "node_modules" for folder in folders)
    return [store for store in stores if store.is_dir()]


def _find_entry(runner: str, stores: list[Path]) -> str:
    """Return the script that starts the runner. Raises BadInput."""
    for store in stores:
        for entry in _ENTRY_SCRIPTS[runner]:
            if (store / entry).exists():
                return str((store / entry).resolve())
    raise BadInput(f"{runner} is not in {stores[0]}; run `npm install` with the dependencies for development")


def _list_hidden_paths(stores: list[Path], package: dict[str, Any], inner_packages: list[dict[str, Any]]) -> list[str]:
    """Return what may hold the part's source in the stores: caches, and installed copies of its packages."""
    entries = (*_CACHE_FOLDERS, str(package.get("name") or ".cache"))
    paths = [store / entry for store in stores for entry in entries]
    own_names = {str(manifest.get("name", "")) for manifest in (package, *inner_packages)}
    paths += list_copies(stores, own_names)

    unique = dict.fromkeys(paths)
    outermost = [path for path in unique if unique.keys().isdisjoint(path.parents)]
    return [str(path) for path in outermost if path.exists() and not path.is_symlink()]


def _has_mocha_config(request: Request, package: dict[str, Any], flags: list[str]) -> bool:
    has_mocharc = any(".mocharc" in name for name in request.files.copied)
    return has_mocharc or "mocha" in package or "--config" in " ".join(flags)


def _link_stores(request: Request, stores: list[Path]) -> dict[str, str]:
    """Return the links for each store that git does not track. A tracked one is copied with the project."""
    tracked = set()
    for name in request.files.copied:
        above, store_name, _ = name.partition("node_modules/")
        if store_name:
            tracked.add(request.root / above / store_name)

    links: dict[str, str] = {}
    for store in stores:
        if store not in tracked:
            links.update(_list_links(store, request.root))
    return links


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
    if NODE_TEST in command:
        return NODE_TEST

    for runner, entries in _ENTRY_SCRIPTS.items():
        scripts = tuple(entry.partition("/")[2] for entry in entries)
        if any(word.endswith(scripts) for word in command):
            return runner
    return VITEST


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    """Yield the versions of each node_modules' top-level packages, and digests of the package manager's records."""
    stores = [path for path in environment.shown if path.endswith("/node_modules")]
    for store in stores:
        for name in _INSTALL_RECORDS:
            record = f"{store}/{name}"
            if os.path.exists(record):
                yield record, digest_file(record)

    for name, target in environment.links.items():
        with contextlib.suppress(OSError, BadInput):
            if target.startswith("/"):
                changed_ns = os.stat(f"{target}/package.json").st_ctime_ns
                yield name.removeprefix(f"{PROJECT}/").replace("node_modules/", ""), _read_version(target, changed_ns)


@lru_cache(maxsize=8192)
def _read_version(folder: str, changed_ns: int) -> str:
    """Return a package's version. `changed_ns` only serves as part of the cache key."""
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
    """Yield the built files of the workspace members that `folder` depends on. Its own build would leak the answers."""
    copied = set(request.files.copied)
    for sibling in _list_needed_siblings(folder, packages):
        for build in _BUILD_FOLDERS:
            for file in (request.root / sibling / build).rglob("*"):
                name = file.relative_to(request.root).as_posix()
                if name in copied or file.name.startswith("."):
                    continue
                if file.is_file() and file.resolve() == file:  # the path has no symlink in it
                    yield name, str(file)


def _list_needed_siblings(folder: str, packages: dict[str, Any]) -> list[str]:
    """Return the folders of the members that `folder` depends on, directly or through others."""
    folders_by_name = {package.get("name"): member for member, package in packages.items()}
    if folder not in packages:
        return []

    needed = [folder]
    for member in needed:  # the list grows during the loop
        for field in _DEPENDENCIES:
            for name in packages[member].get(field) or ():
                sibling = folders_by_name.get(name)
                if sibling and sibling not in needed:
                    needed.append(sibling)
    return needed[1:]


def _find_runner(command: str | None, scripts: dict[str, str]) -> tuple[str, list[str], int]:
    """Return the runner, the words of the command that starts it, and its index among them. Raises BadInput.

    Without `command`, the package's scripts are searched, `test` first.
    """
    for line in re.split(r"&&|\|\||;", ";".join(_list_test_scripts(command, scripts))):
        try:
            words = shlex.split(line)
        except ValueError:
            continue
        programs = [re.sub(r".*/|^_|\.m?js$", "", word) for word in words]  # bin/_mocha.js is mocha
        for runner in RUNNERS:
            if runner in programs:
                return runner, words, programs.index(runner)

    what = f"--test-command is {command!r}" if command else f"its script `test` is {scripts.get('test')!r}"
    raise BadInput(f"{what}; tests are run by vitest, jest, mocha or `node --test`: name one of them by --test-command")


def _list_test_scripts(command: str | None, scripts: dict[str, str]) -> list[str]:
    """Return the command, or the script that it runs. Without a command, return all scripts that may run tests."""
    if command:
        script_call = re.fullmatch(r"(?:npm|pnpm|yarn)(?: run)? (\S+)", command)
        return [scripts.get(script_call[1], "")] if script_call else [command]

    names = [name for name in scripts if re.search("test|unit", name)]
    names.sort(key=lambda name: name != "test")
    return [scripts[name] for name in names]


def _list_links(store: Path, root: Path) -> Iterator[tuple[str, str]]:
    """Yield the path and target of a link for each package in a store.

    The sandbox's node_modules is a real folder of links, so runners can write their caches into it. A package of the
    project's own workspace links to the sandbox's copy of that package.
    """
    for entry in [*store.glob("[!@]*"), *store.glob("@*/*")]:
        name = normpath(f"{PROJECT}/{entry.relative_to(root)}")
        target = entry.resolve()
        if target.is_relative_to(root) and "node_modules" not in target.relative_to(root).parts:
            yield name, os.path.relpath(target, entry.parent)
        elif entry.name not in _CACHE_FOLDERS:
            yield name, str(target)


def split_flags(runner: str, words: list[str], at: int) -> tuple[list[str], list[str]]:
    """Return the flags to keep for Node and for the runner, `words[at]`. Those of a wrapper such as c8 are dropped."""
    long_words = [_LONG_NAMES.get(word, word) for word in words]

    # Node's flags begin at the last `node` or `tsx` before the runner, unless that is a value: `--import tsx`.
    start = at
    for index, (before, word) in enumerate(pairwise(["", *long_words[:at]])):
        is_value = re.match(f"--(?:{_NODE_VALUE_FLAGS})$", before) or "=" in word
        if basename(word).endswith(("node", "tsx")) and not is_value:
            start = index

    loader = ["--import=tsx"] if basename(words[start]) == "tsx" else []
    if runner == NODE_TEST:
        return [*loader, *_keep_flags(NODE_TEST, long_words[start:])], []
    return [*loader, *_keep_flags(NODE_TEST, long_words[start:at])], list(_keep_flags(runner, words[at:]))


def _keep_flags(runner: str, words: list[str]) -> Iterator[str]:
    """Yield the runner's kept flags. A long flag and its value become one word."""
    value_flags, switches = _KEPT_FLAGS[runner]
    for word, following in pairwise([*words, ""]):
        is_long = word.startswith("--")
        flag = word.partition("=")[0]
        if not re.fullmatch(f"--?(?:{value_flags}|{switches})", flag, re.I if is_long else re.NOFLAG):
            continue

        value_follows = "=" not in word and re.fullmatch(f"--?(?:{value_flags})", word, re.I)
        if not value_follows:
            yield word
        elif is_long:
            yield f"{word}={following}"
        else:
            yield word
            yield following
