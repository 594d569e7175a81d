"""Node's two kinds of modules. Programs run as the kind that they are; answers and tests are both made CommonJS."""

from __future__ import annotations

import re

from haloforge.judge.answers.lexing import mask_literals

_STATEMENT = re.compile(r"(?:^|(?<=;))[ \t]{0,20}(import(?![\w$]|\s*[.(])|export\b)", re.M)
_IMPORT = re.compile(r"import\s*(?:([\w$\s,*{}]{1,2000}?)\s*from\s*)?(['\"][^'\"\n]*['\"])")
_EXPORT_LIST = re.compile(r"export\s*\{([\w$\s,]{0,2000})\}")
_EXPORTED = re.compile(r"export\s+(default\s+)?(?=(?:(?:async\s+)?function\b[\s*]*|class\s+|const\s+)([\w$]+))?")
_SOURCE = re.compile(r"(?<![\w$.])(?:(?:require|import)\s*\(|from|import)\s*['\"]([^'\"\n]+)['\"]")
_NAMED_IMPORT = re.compile(r"^(?:const|let|var|import(?: \* as)?) ([\w$]+) ?(?:= ?require\(|from ).*", re.M)
_OF_NODE = """
    assert async_hooks buffer child_process cluster console constants crypto dgram diagnostics_channel dns domain events
    fs http http2 https inspector module net os path perf_hooks process punycode querystring readline repl stream
    string_decoder sys timers tls trace_events tty url util v8 vm wasi worker_threads zlib
"""
JEST_MODULES = ("@jest/globals", "expect", "vitest", "mocha")
"""What tests import from these is in jest.js."""
_TOKEN = re.compile(r"[{}]|\bawait\b|\basync\b|\n")


def is_module(code: str, only_if_awaiting: bool = False) -> bool:
    """Whether a program is an ES module: it imports, exports, or awaits outside of functions."""
    mask = mask_literals(code, "javascript")
    if not only_if_awaiting and _STATEMENT.search(mask):
        return True
    depth = 0
    is_async = False
    for token in _TOKEN.findall(mask) if not re.search(r"\brequire\s*\(", mask) else ():
        depth += (token == "{") - (token == "}")
        is_async = token == "async" or (is_async and token != "\n")
        if token == "await" and not depth and not is_async:
            return True
    return False


def convert_to_commonjs(code: str) -> str:
    """Replace import and export statements with `require` and `exports`."""
    pieces = []
    exported = []
    at = 0
    for statement in _STATEMENT.finditer(mask_literals(code, "javascript")):
        start = statement.start(1)
        if start < at:
            continue
        if found := _IMPORT.match(code, start):
            new = _write_require(found[1] or "", found[2])
        elif found := _EXPORT_LIST.match(code, start):
            new = ""
            exported += [(words[-1], words[0]) for words in map(str.split, found[1].split(",")) if words]
        elif found := _EXPORTED.match(code, start):
            new = "exports.default = " if found[1] and not found[2] else ""
            exported += [("default" if found[1] else found[2], found[2])] if found[2] else []
        else:
            continue
        pieces += [code[at:start], new, "\n" * found[0].count("\n")]
        at = found.end()
    return "".join([*pieces, code[at:], *(f"\n;exports.{name} = {value};" for name, value in exported)])


def _write_require(names: str, source: str) -> str:
    whole, (plain, _, braced) = f"require({source})", " ".join(names.split()).partition("{")
    bound = []
    for name in filter(None, map(str.strip, plain.split(","))):
        value = whole if name.startswith("*") else f"{whole}.default ?? {whole}"
        bound.append(f"{name.split()[-1]} = {value}")
    if braced:
        bound.append(f"{{{braced.replace(' as ', ': ')} = {whole}")
    return f"const {', '.join(bound)};" if bound else f"{whole};"


def list_packages(code: str, whole_paths: bool = False) -> list[str]:
    """Return imported packages, except Node's own and Jest. `lodash/fp` counts as `lodash` unless `whole_paths`."""
    mask = mask_literals(code, "javascript")
    found = (one[1] for one in _SOURCE.finditer(code) if mask[one.start()] == code[one.start()])
    names = {path: "/".join(path.split("/")[: 1 + path.startswith("@")]) for path in found}
    ours = {*_OF_NODE.split(), *JEST_MODULES}
    foreign = {path: name for path, name in names.items() if name not in ours and not re.match(r"[./]|node:", path)}
    return sorted({*(foreign if whole_paths else foreign.values())})


def list_package_imports(code: str, user: str) -> list[str]:
    """Return the lines of `code` that import a package under a name which `user` uses and does not declare."""
    mask = mask_literals(user, "javascript")
    return [
        f"{found[0].strip()}\n"
        for found in _NAMED_IMPORT.finditer(code)
        if list_packages(found[0])
        and re.search(rf"(?<![\w$.]){re.escape(found[1])}[.(]", mask)
        and not re.search(rf"\b(?:const|let|var|function|import|as)\s+{re.escape(found[1])}(?![\w$])", mask)
    ]
