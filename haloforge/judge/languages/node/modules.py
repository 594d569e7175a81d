"""ES modules and CommonJS. A whole program runs as it is written; an answer and its tests are converted to CommonJS."""

from __future__ import annotations

import re

from haloforge.judge.answers.lexing import mask_literals

_MODULE_STATEMENT = re.compile(r"(?:^|(?<=;))[ \t]{0,20}(import(?![\w$]|\s*[.(])|export\b)", re.M)
_IMPORT = re.compile(r"import\s*(?:([\w$\s,*{}]{1,2000}?)\s*from\s*)?(['\"][^'\"\n]*['\"])")
_EXPORT_LIST = re.compile(r"export\s*\{([\w$\s,]{0,2000})\}")
_EXPORTED = re.compile(r"export\s+(default\s+)?(?=(?:(?:async\s+)?function\b[\s*]*|class\s+|const\s+)([\w$]+))?")
_IMPORT_SOURCE = re.compile(r"(?<![\w$.])(?:(?:require|import)\s*\(|from|import)\s*['\"]([^'\"\n]+)['\"]")
_NAMED_IMPORT = re.compile(r"^(?:const|let|var|import(?: \* as)?) ([\w$]+) ?(?:= ?require\(|from ).*", re.M)
_BUILTIN_MODULES = """
    assert async_hooks buffer child_process cluster console constants crypto dgram diagnostics_channel dns domain events
    fs http http2 https inspector module net os path perf_hooks process punycode querystring readline repl stream
    string_decoder sys timers tls trace_events tty url util v8 vm wasi worker_threads zlib
"""
JEST_MODULES = ("@jest/globals", "expect", "vitest", "mocha")
"""Modules that need no installation, because jest.js provides what tests import from them."""
_TOKEN = re.compile(r"[{}]|\bawait\b|\basync\b|\n")


def is_module(code: str, only_if_awaiting: bool = False) -> bool:
    """Whether a program is an ES module: it imports, exports, or awaits outside of functions."""
    mask = mask_literals(code, "javascript")
    if not only_if_awaiting and _MODULE_STATEMENT.search(mask):
        return True
    if re.search(r"\brequire\s*\(", mask):  # only CommonJS has it
        return False
    return _awaits_at_top(mask)


def _awaits_at_top(mask: str) -> bool:
    depth = 0
    is_async_line = False  # an arrow function may await without braces
    for token in _TOKEN.findall(mask):
        if token == "{":
            depth += 1
        elif token == "}":
            depth -= 1
        elif token == "async":
            is_async_line = True
        elif token == "\n":
            is_async_line = False
        elif token == "await" and not depth and not is_async_line:
            return True
    return False


def convert_to_commonjs(code: str) -> str:
    """Replace import and export statements with `require` and `exports`."""
    pieces = []
    exports = []  # (exported name, local name)
    position = 0
    for statement in _MODULE_STATEMENT.finditer(mask_literals(code, "javascript")):
        start = statement.start(1)
        if start < position:
            continue

        replacement = ""
        if match := _IMPORT.match(code, start):
            replacement = _write_require(names=match[1] or "", source=match[2])
        elif match := _EXPORT_LIST.match(code, start):
            entries = [entry.split() for entry in match[1].split(",")]  # `name`, or `name as other`
            exports += [(words[-1], words[0]) for words in entries if words]
        elif match := _EXPORTED.match(code, start):
            is_default, name = match.groups()
            if name:
                exports.append(("default" if is_default else name, name))
            elif is_default:
                replacement = "exports.default = "
        else:
            continue

        # Keep the statement's newlines, so that errors report the right line numbers.
        pieces += [code[position:start], replacement, "\n" * match[0].count("\n")]
        position = match.end()

    pieces.append(code[position:])
    pieces += [f"\n;exports.{exported} = {local};" for exported, local in exports]
    return "".join(pieces)


def _write_require(names: str, source: str) -> str:
    """Translate `import names from source`. The names may be `name`, `* as name` and `{ name, name as other }`."""
    module = f"require({source})"
    plain, _, braced = " ".join(names.split()).partition("{")

    bindings = []
    for name in filter(None, map(str.strip, plain.split(","))):
        value = module if name.startswith("*") else f"{module}.default ?? {module}"
        bindings.append(f"{name.split()[-1]} = {value}")
    if braced:
        pattern = "{" + braced.replace(" as ", ": ")
        bindings.append(f"{pattern} = {module}")
    return f"const {', '.join(bindings)};" if bindings else f"{module};"


def list_packages(code: str, whole_paths: bool = False) -> list[str]:
    """Return imported packages, except Node's own and Jest. `lodash/fp` counts as `lodash` unless `whole_paths`."""
    mask = mask_literals(code, "javascript")
    provided = {*_BUILTIN_MODULES.split(), *JEST_MODULES}

    packages = set()
    for match in _IMPORT_SOURCE.finditer(code):
        path = match[1]
        is_in_literal = mask[match.start()] != code[match.start()]
        if is_in_literal or path.startswith((".", "/", "node:")):
            continue
        name_parts = 2 if path.startswith("@") else 1  # @scope/name
        name = "/".join(path.split("/")[:name_parts])
        if name not in provided:
            packages.add(path if whole_paths else name)
    return sorted(packages)


def list_package_imports(code: str, user: str) -> list[str]:
    """Return the lines of `code` that import a package under a name which `user` uses and does not declare."""
    mask = mask_literals(user, "javascript")
    lines = []
    for match in _NAMED_IMPORT.finditer(code):
        line = match[0]
        if not list_packages(line):
            continue
        name = re.escape(match[1])
        is_used = re.search(rf"(?<![\w$.]){name}[.(]", mask)
        is_declared = re.search(rf"\b(?:const|let|var|function|import|as)\s+{name}(?![\w$])", mask)
        if is_used and not is_declared:
            lines.append(f"{line.strip()}\n")
    return lines
