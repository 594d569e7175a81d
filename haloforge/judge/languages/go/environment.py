"""Find the environment for a Go project's tests: the toolchain, and the modules that its owner has already fetched."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from posixpath import normpath

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.tools import run_tool
from haloforge.judge.kinds.project.request import Request
from haloforge.judge.kinds.project.stored import Environment, digest_file
from haloforge.judge.kinds.project.workspace import PROJECT
from haloforge.judge.kinds.project.workspace_server import HOME
from haloforge.judge.verifiers.toolchain import find_tool_path, is_visible

_DISTRIBUTIONS_PACKAGES = "/usr/share/gocode"
_VARIABLES = {"GOCACHE": f"{HOME}/go.cache", "GOPATH": f"{HOME}/go.path", "GOPROXY": "off", "GOENV": "off"}


def find_environment(request: Request, folder: str) -> Environment:
    """Return the environment for the Go tests in `folder`. Raises BadInput or MissingTool."""
    command = [find_tool_path("go"), "env", "-json", "GOROOT", "GOMODCACHE"]
    result = run_tool(command, text=True, cwd="/", env=os.environ | {"GOTOOLCHAIN": "local"})
    if result.returncode:
        raise MissingTool(f"`go env` fails: {result.stderr.strip()[-400:]}")
    go_env = json.loads(result.stdout)
    root = os.path.realpath(go_env["GOROOT"])
    modules = os.path.realpath(go_env["GOMODCACHE"])

    vendors = {normpath(f"{PROJECT}/{above}/vendor"): request.root / above / "vendor" for above in (folder, ".")}
    links = {name: str(path) for name, path in vendors.items() if (path / "modules.txt").exists()}
    shown = [path for path in (root, modules, *links.values()) if os.path.exists(path) and not is_visible(path)]

    variables = {**_VARIABLES, "GOROOT": root}
    if os.path.exists(modules):
        variables["GOMODCACHE"] = modules

    generated = [name for name in request.files.ignored if re.search(r"(?:^|/)go\.(?:sum|work|work\.sum)$|\.go$", name)]
    built = {name: str(request.root / name) for name in generated if _is_generated(request, name)}
    return Environment(
        command=[f"{root}/bin/go", *_read_flags(request.options.test_command)],
        variables=variables | request.variables,
        shown=shown,
        hidden=[_DISTRIBUTIONS_PACKAGES, *request.list_paths_to_hide()],
        built=built,
        links=links,
    )


def list_packages(environment: Environment) -> Iterator[tuple[str, str]]:
    """Yield digests for vendored modules, which may be replaced. Modules in the cache are pinned by go.sum."""
    for folder in environment.links.values():
        yield "vendor/modules.txt", digest_file(f"{folder}/modules.txt")


def _is_generated(request: Request, name: str) -> bool:
    file = request.root / name
    if file.is_symlink():
        return False
    return not name.endswith(".go") or bool(re.search(rb"(?m)^// Code generated .* DO NOT EDIT", file.read_bytes()))


def _read_flags(command: str | None) -> list[str]:
    """Return the -tags and -mod flags of `--test-command`."""
    with suppress(ValueError):  # an unclosed quote, or too few words
        words = shlex.split((command or "go test").replace("-tags ", "-tags="))
        go, test, *flags = (word for word in words if word not in ("./...", "-v"))
        are_supported = all(flag.startswith(("-tags=", "-mod=")) for flag in flags)
        if (go, test) == ("go", "test") and are_supported:
            return flags
    raise BadInput(f"--test-command is {command!r}; for Go it is `go test` with -tags or -mod")
