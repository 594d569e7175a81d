"""Turns a folder into a stored project: its files, the environment of each part, and a recorded run of its tests."""

from __future__ import annotations

import re
import stat
from collections.abc import Iterator
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from posixpath import basename

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.files import RowFile
from haloforge.data.mining.mutant_runner import Findings
from haloforge.data.mining.passes import Passes
from haloforge.data.mining.recording import Recording, record_part
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.trials import Trials
from haloforge.data.sets import offer_sets
from haloforge.judge.api.answers import LANGUAGES, MINED, get_title, list_family, parse_language
from haloforge.judge.api.machine import sandbox
from haloforge.judge.api.projects import (
    STAND_INS_NOTE,
    Options,
    Part,
    Project,
    Request,
    StandIns,
    SuiteBroken,
    SuitePool,
    compute_digest,
    layout,
    list_members,
    list_project_files,
    parse_part,
    read_files,
    read_versions,
)
from haloforge.judge.api.projects import environment as python
from haloforge.progress.stages import ListenerGroup, Stage

_TITLES = ", ".join(map(get_title, MINED))


def make_request(folder: Path, options: Options, leave_out: Path) -> Request:
    """Find a project's files and parts. Raises BadInput if it is too large, or its language cannot be mined.

    Args:
        leave_out: the output file, which may be inside the project.
    """
    root = layout.find_root(folder)
    files = list_project_files(root)
    subfolder = folder.relative_to(root).as_posix()
    files = replace(files, copied=[name for name in files.copied if root / name != leave_out])
    members = [name for name in list_members(root) if _runs_own_tests(root / name)]
    parts = layout.find_parts(files.copied, members)

    if not parts:
        counts = layout.count_languages(files.copied)
        if not counts:
            raise BadInput(f"{folder} has no source files that git does not ignore; expected one of {_TITLES}")
        name = counts.most_common(1)[0][0]
        if mining := MINED.get(parse_language(name) or ""):
            raise BadInput(f"{folder} is written in {name}, but has no {mining.manifests[0]}; name the folder with it")
        raise BadInput(
            f"{folder} is written in {name}, and tasks are made of projects in {_TITLES}. You can write "
            f"tasks with tests yourself (`haloforge verifiers list` has the languages). "
            + offer_sets([parse_language(name) or ""])
        )
    return Request(root, subfolder, files, parts, options)


def _runs_own_tests(manifest: Path) -> bool:
    language = layout.MANIFESTS[manifest.name]
    check_name = MINED[language].runs_own_tests
    return not check_name or LANGUAGES[language].load(check_name)(manifest)


def open_project(request: Request) -> Project:
    """Return the project with the parts whose environments were found; no test runs. Raises BadInput if none was."""
    files = read_files(request.root, request.files.copied)
    parts = []
    refused = {}
    for folder, language in request.parts:
        if not _is_requested(request, folder, language):
            continue

        if language == "go" and folder == "." and "go.mod" not in files:
            _, below_src, module = request.root.as_posix().rpartition("/src/")  # the GOPATH layout, from before modules
            files["go.mod"] = (stat.S_IFREG | 0o644, f"module {module if below_src else 'project'}\n".encode())
        try:
            environment = LANGUAGES[language].load(MINED[language].environment)(request, folder)
        except (BadInput, MissingTool) as e:
            if isinstance(e, MissingTool) and len(request.parts) == 1:
                raise
            refused[name_part(folder, language)] = str(e)
            continue

        setup = {}
        if language == "python":
            setup["doctests"] = list(python.list_doctest_modules(request, folder, environment))
        parts.append(_note_versions(Part(folder, language, environment, setup=setup)))

    _require_part(request, parts, refused)
    refused |= dict.fromkeys(layout.list_other_parts(request.files.copied), "its language is not mined")

    # From here on, nothing sees the project's keys.
    stand_ins = StandIns(files, [part.environment.variables for part in parts])
    files = stand_ins.replace_in_files(files)
    part_rows = stand_ins.replace(list(map(asdict, parts)))
    options = stand_ins.replace(asdict(request.options))

    notes = {
        "request": compute_digest(files, [request.subfolder, options, part_rows]),
        "refused": refused,
        "dropped": {},
        STAND_INS_NOTE: list(stand_ins.by_key.values()),
    }
    return Project(request.root.name, files, list(map(parse_part, part_rows)), notes)


def _is_requested(request: Request, folder: str, language: str) -> bool:
    """Whether a part overlaps the requested folder. A workspace's root gives way to a requested member."""
    if folder == "." and request.subfolder != ".":
        for member_folder, member_language in request.parts:
            if member_folder == request.subfolder and member_language in list_family(language):
                return False
    return layout.is_inside(f"{request.subfolder}/", folder) or layout.is_inside(folder, request.subfolder)


def record_project(
    request: Request, project: Project, suites: SuitePool, listeners: ListenerGroup, journal: RowFile, workers: int
) -> Project:
    """Return the project with the parts whose tests run, and their coverage. Raises BadInput if there is none.

    Args:
        journal: stores the results as they come, so that the same command can resume after an interruption.
    """
    parts = []
    files = dict(project.files)
    refused = dict(project.notes["refused"])
    dropped = {}
    test_s = request.options.test_seconds

    for part in project.parts:
        name = name_part(part.folder, part.language)
        of_part = f" of {name}" if len(project.parts) > 1 else ""
        stage = Stage(f"run the tests{of_part}, twice", unit="tests")
        sources = Sources(request, project, part)
        try:
            with listeners.during(stage), suites.borrow(project, part, sandbox.level()) as suite:
                with closing(Passes(suite, journal, name, workers)) as passes:
                    recording = Recording(stage, passes)
                    suite.part = part = record_part(suite, sources, test_s, recording)
                _require_reach(part, recording)
                if part.language == "python":
                    suite.part = part = _note_versions(_keep_imported_files(part, recording.modules))
                Trials(suite, sources, test_s, stored="", findings=Findings()).check_stub_fails()
        except SuiteBroken as e:
            refused[name] = f"{e}{_advise(request, part, str(e))}"
            continue

        # An unimported copy of a module would let an answer read the original code.
        for copy in list(_list_copies(project, recording.modules)):
            files.pop(copy, None)
        parts.append(part)
        dropped[name] = {"counts": dict(recording.dropped.counts), "first": recording.dropped.first}

    _require_part(request, parts, refused)
    return Project(project.name, files, parts, project.notes | {"refused": refused, "dropped": dropped})


def name_part(folder: str, language: str) -> str:
    return f"{folder} ({get_title(language)})"


def _note_versions(part: Part) -> Part:
    return replace(part, environment=replace(part.environment, versions=read_versions(part)))


def _require_part(request: Request, parts: list[Part], refused: dict[str, str]) -> None:
    if parts:
        return
    reasons = "\n".join(f"{name}: {reason}" if len(refused) > 1 else reason for name, reason in refused.items())
    languages = [language for _, language in request.parts]
    raise BadInput(f"{request.root} gives no tasks: {reasons}\n{offer_sets(languages)}")


def _require_reach(part: Part, recording: Recording) -> None:
    if any(part.reach.values()):
        return
    if part.tests:
        raise SuiteBroken(
            f"its {len(part.tests)} tests that pass call none of its functions in their own process. If they start it "
            "as a command, add tests that import it and call its functions, such as its `main`"
        )
    if reasons := recording.dropped.describe():
        raise SuiteBroken(f"none of its tests passes: {'; '.join(reasons)}")
    raise SuiteBroken(f"it has no tests: {MINED[part.language].where_tests_are}")


def _advise(request: Request, part: Part, message: str) -> str:
    """Return advice if the message is about a failed Python import, else ""."""
    missing = re.search(r"No module named '?([\w.]+)|cannot import name '(\w+)", message)
    if part.language != "python" or not missing:
        return ""

    name = (missing[1] or missing[2]).rpartition(".")[2]
    for path in request.files.ignored:
        module = basename(path.rstrip("/")).partition(".")[0]
        if module == name:
            return f"\ngit ignores {path}, so the sandbox does not get it; if it holds no secret, `git add -f` it"

    interpreter = python.find_interpreter(request, part.folder)
    if interpreter.is_ours:
        remedy = "activate its environment, or name it by --python"
        return f"\nIt has no .venv, so haloforge's Python ran the tests; {remedy}"
    return f"\nThe tests ran with {interpreter.path}; if they pass with another Python, name that by --python"


def _keep_imported_files(part: Part, modules: set[str]) -> Part:
    """Keep only the built files that the tests import, and plain shared libraries, which those may load."""
    built = {}
    for name, source in part.environment.built.items():
        is_plain_library = ".so" in name and not re.search(r"\.(?:cpython|pypy|abi3)", name)
        if name in modules or is_plain_library:
            built[name] = source
    return replace(part, environment=replace(part.environment, built=built))


def _list_copies(project: Project, modules: set[str]) -> Iterator[str]:
    """Yield unimported copies of imported modules: files with the same name that share most of their lines."""

    def name_module(path: str) -> str:
        return "/".join(path.split("/")[-2:]) if path.endswith("__init__.py") else basename(path)

    def read_lines(path: str) -> set[bytes]:
        _, content = project.files[path]
        return {line for line in map(bytes.strip, content.splitlines()) if len(line) > 8}

    imported: dict[str, list[str]] = {}
    for path in modules & project.files.keys():
        imported.setdefault(name_module(path), []).append(path)

    for path in project.files.keys() - modules:
        for original in imported.get(name_module(path), ()):
            lines = read_lines(original)
            has_functions = any(line.startswith(b"def ") for line in lines)
            shared_lines = lines & read_lines(path)
            if has_functions and 2 * len(shared_lines) > len(lines):
                yield path
