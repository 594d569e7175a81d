"""Custom verifiers and rewards, named `module:name` or `file.py:name`: imports, checks and ships them to every node.

    code = collect_code("checks.py:ShortEnough", {})   # on the driver
    install_code(code)                                 # on a node; `find_class` then works there too

A class is shipped as source code: its file or package, and the local modules that these import. Installed packages and
data files are not shipped, so every node must have them.

Ray's own ways to ship code are fixed per job, on connecting, so a submitted job could not add anything from outside its
working directory. Shipping the text also means that a node imports what the driver read, even if the file changes.
"""

from __future__ import annotations

import ast
import hashlib
import importlib
import importlib.util
import inspect
import sys
import sysconfig
from collections.abc import Iterator, Mapping
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.files import write_shared_folder
from haloforge.judge.kinds.reward.verifier import make_verifier_class
from haloforge.judge.verifiers.base import Verifier, explain_error
from haloforge.migrations.pickles import fill_tools_module

MAX_CODE_BYTES = 4 << 20
"""The size limit of one class's source files; anything larger is data, or another project."""
_OURS = ("haloforge", "actors")
"""Packages that are already shipped with the run."""
_REMEDY = "a file is searched for beside the config and in the current folder, a module also on PYTHONPATH"
_EXPECTED = "expected verify(self, code) or verify(self, code, task)"


@dataclass(frozen=True, slots=True)
class CustomCode:
    """The source files of a custom verifier class."""

    place: str
    """A file in `files`, or a module's name."""
    files: dict[str, bytes]
    """Relative path → content, in whatever encoding Python reads it."""


installed_code: dict[str, tuple[Path, str]] = {}
"""The `module` or `file.py` part of a verifier's name → its folder on this node, and what to import from there."""


def is_custom(named: str) -> bool:
    """Return whether `named` refers to a user's class rather than a built-in verifier."""
    return ":" in named or "." in named


def names_users_own(kind: str, arguments: Mapping[str, Any]) -> bool:
    """Whether these settings name a user's class, as the verifier or as a stage of a chain. Nothing is imported."""
    return bool(list_custom_names(kind, arguments))


def list_custom_names(kind: str, arguments: Mapping[str, Any]) -> list[str]:
    """List the user's classes and functions that these settings name, as the verifier or as stages."""
    names = [kind] if is_custom(kind) else []
    for stage in arguments.get("stages") or ():
        if isinstance(stage, Mapping):
            names += list_custom_names(_name_stage(stage), stage.get("args") or {})
    return names


def _name_stage(stage: Mapping[str, Any]) -> str:
    return str(stage.get("type") or stage.get("class"))


def find_class(named: str) -> type[Verifier]:
    """Import `module:name`, `module.name` or `file.py:name`. A function, or a list of them, is wrapped in a class.

    Raises:
        BadInput: there is none, or it is no verifier.
        MissingTool: something that it imports is absent on this node.
    """
    place, name = split_name(named)
    module = import_users_module(place, named, "verifier.class")
    definition = getattr(module, name, None)
    if definition is None:
        raise BadInput(f"verifier.class {named!r} cannot be imported: {module.__file__} has no {name!r}")
    if not isinstance(definition, type):
        return make_verifier_class(definition, name, module.__name__)
    if not issubclass(definition, Verifier):
        raise BadInput(f"verifier.class {named!r} is not a subclass of haloforge.judge.verifiers.Verifier; make it one")
    if definition.verify is Verifier.verify and definition.judge is Verifier.judge:
        raise BadInput(f"verifier.class {named!r} has no method verify; {_EXPECTED}")

    signature = inspect.signature(definition.verify)
    task = signature.parameters.get("task")
    requires_task = task is not None and task.default is task.empty
    arguments = ["self", "code", "task"] if requires_task else ["self", "code"]
    try:
        signature.bind(*arguments)
    except TypeError as e:
        raise BadInput(f"verifier.class {named!r} has verify{signature}; {_EXPECTED}") from e
    return definition


def split_name(named: str) -> tuple[str, str]:
    """Return the module or file, and the name in it."""
    place, _, name = named.rpartition(":" if ":" in named else ".")
    if not place or not name.isidentifier():
        raise BadInput(f"verifier.class is {named!r}; expected package.module:name or file.py:name")
    return place, name


def import_users_module(place: str, named: str, key: str) -> ModuleType:
    """Import a file or module. Errors quote the setting `key` with its value, `named`."""
    try:
        with redirect_stdout(sys.stderr):  # standard output may be for verdicts
            return _import_module(place, key)
    except ImportError as e:
        raise MissingTool(f"{key} {named!r} cannot be imported: {e}; {_REMEDY}") from e
    except BadInput:
        raise
    except Exception as e:  # whatever a user's module does while it is imported
        raise BadInput(f"{key} {named!r} cannot be imported: {explain_error(e)}") from e


def _import_module(source: str, key: str) -> ModuleType:
    if source in installed_code:
        folder, source = installed_code[source]
    elif source.endswith(".py"):
        folder = _find_file(source, key).parent
        source = _find_file(source, key).name
    else:
        folder = Path.cwd()  # as `python -m` does; needed for the `haloforge` command and in a Ray job
    if str(folder) not in sys.path:
        sys.path.insert(0, str(folder))

    if not source.endswith(".py"):
        return importlib.import_module(source)

    file = folder / source
    name = _name_module(file)
    if name in sys.modules:
        return sys.modules[name]

    spec = importlib.util.spec_from_file_location(name, file)
    assert spec is not None
    assert spec.loader is not None
    sys.modules[name] = module = importlib.util.module_from_spec(spec)
    try:
        if not fill_tools_module(module, file):
            spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def _name_module(file: Path) -> str:
    """Choose the name under which a file is imported.

    The file's own name is preferred, so that processes which it spawns can import its functions. If another module
    has that name, a hash of the path is appended.
    """
    loaded = sys.modules.get(file.stem)
    if loaded is not None:
        is_free = getattr(loaded, "__file__", None) == str(file)
    else:
        is_free = "." not in file.stem and file.stem not in sys.stdlib_module_names
    if is_free:
        return file.stem

    path_digest = hashlib.sha256(str(file).encode()).hexdigest()
    return f"{file.stem}_{path_digest[:8]}"


def _find_file(place: str, key: str = "verifier.class") -> Path:
    return paths.find_input(place, key).absolute()


def collect_code(kind: str, arguments: Mapping[str, Any]) -> dict[str, CustomCode]:
    """Collect the custom code that a verifier, or the stages of a chain, need on each node.

    Raises:
        BadInput: the code is larger than MAX_CODE_BYTES.
    """
    code_by_place: dict[str, CustomCode] = {}
    for name in list_custom_names(kind, arguments):
        place, _ = split_name(name)
        code = read_code(place)
        if code:
            code_by_place[place] = code
    return code_by_place


def read_code(place: str) -> CustomCode | None:
    """Read a module and its local imports. Return None if it is installed, since every node must then have it."""
    if place.endswith(".py"):
        file = _find_file(place)
        root = file.parent
        pending = [file]
        place = file.name
    else:
        top_level_spec = importlib.util.find_spec(place.partition(".")[0])
        if top_level_spec is None or top_level_spec.name in _OURS:
            return None
        origin = Path(next(iter(top_level_spec.submodule_search_locations or [top_level_spec.origin or ""])))
        if any(origin.is_relative_to(sysconfig.get_path(name)) for name in ("stdlib", "platlib", "purelib")):
            return None
        root = origin.parent.absolute()
        pending = list(_list_python_files(origin))

    # Follow the imports of modules that are in the same root folder.
    files: dict[str, bytes] = {}
    size = 0
    while pending:
        file = pending.pop()
        name = file.relative_to(root).as_posix()
        if name in files:
            continue
        files[name] = file.read_bytes()
        size += len(files[name])
        if size > MAX_CODE_BYTES:
            raise BadInput(
                f"verifier.class: {place} and what it imports from {root} are more than {MAX_CODE_BYTES >> 20} MiB; "
                "put the class into a folder of its own, or install it on every node"
            )
        for imported in list_imports(files[name]):
            if imported not in _OURS:
                pending += [*_list_python_files(root / f"{imported}.py"), *_list_python_files(root / imported)]
    return CustomCode(place, files)


def is_installed(file: Path) -> bool:
    return not {"site-packages", "dist-packages"}.isdisjoint(file.parts)


def _list_python_files(path: Path) -> Iterator[Path]:
    if path.is_dir():
        yield from (file for file in path.rglob("*.py") if file.is_file())
    elif path.is_file():
        yield path


def list_imports(source: bytes) -> Iterator[str]:
    """Yield the top-level names of the modules that a file imports."""
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError):
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (name.name.partition(".")[0] for name in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]


def install_code(code: Mapping[str, CustomCode]) -> None:
    """Write shipped code to this node's cache, which its processes share, so that `find_class` can import it.

    Raises:
        MissingTool: it cannot be written.
    """
    for place, custom in code.items():
        digest = hashlib.sha256(repr(sorted(custom.files.items())).encode())
        folder = paths.home() / "cache" / "verifiers" / digest.hexdigest()[:32]
        try:
            write_shared_folder(folder, custom.files)
        except OSError as e:
            raise MissingTool(f"cannot write {folder}, which verifier.class {place!r} needs: {e.strerror}") from e
        installed_code[place] = (folder, custom.place)
