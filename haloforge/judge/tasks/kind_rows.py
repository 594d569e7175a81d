"""The fields that only the rows of one kind of task have, and how each kind reads and writes them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.records import REWARD_KIND, Case, Database, LineRepair, Place, Solution, Task
from haloforge.judge.importers.guesses.gym_rows import GymSolution
from haloforge.judge.importers.sources.files import Row
from haloforge.judge.tasks.strict import drop_missing, take, take_list, take_record


class KindRows(NamedTuple):
    keys: tuple[str, ...]
    read: Callable[[Row, Path], dict[str, Any]]
    """Returns fields of a Task, given the row and the folder in which its relative paths begin."""
    write: Callable[[Task], Row]


def _read_cases(row: Row, folder: Path) -> dict[str, Any]:
    cases = take_list(row, "tests", dict)
    return {"cases": tuple(Case(take(case, "input", str), take(case, "output", str)) for case in cases)}


def _write_cases(task: Task) -> Row:
    cases = [{"input": case.stdin, "output": case.expected_stdout} for case in task.cases]
    return {"tests": cases} if cases else {}


def _read_test_code(row: Row, folder: Path) -> dict[str, Any]:
    return {
        "tests": take(row, "tests", str, ""),
        "tests_output": take(row, "expected_output", str, None),
        "files": take(row, "files", dict, {}),
        "code_path": take(row, "code_path", str, None),
        "cmd": take(row, "cmd", str, None),
    }


def _write_test_code(task: Task) -> Row:
    row = {
        "tests": task.tests or None,
        "expected_output": task.tests_output,
        "files": task.files or None,
        "code_path": task.code_path,
        "cmd": task.cmd,
    }
    return drop_missing(row)


def _read_answers(row: Row, folder: Path) -> dict[str, Any]:
    answers = take_list(row, "answers", str)
    metric = take(row, "metric", str)
    if scorer := take(row, "scorer", dict, None):
        kind, metadata = take(scorer, "kind", str), take(scorer, "metadata", str)
        return {"solution": GymSolution(answers, metric, kind=kind, metadata=metadata)}

    shows = take_list(row, "picture_texts", str) if "picture_texts" in row else None
    return {"solution": Solution(answers, metric, shows)}


def _write_answers(task: Task) -> Row:
    solution = task.solution
    assert solution is not None
    row: Row = {"answers": list(solution.answers), "metric": solution.metric}
    if solution.shows is not None:
        row["picture_texts"] = list(solution.shows)
    if isinstance(solution, GymSolution):
        row["scorer"] = {"kind": solution.kind, "metadata": solution.metadata}
    return row


def _read_place(row: Row, folder: Path) -> dict[str, Any]:
    place = take(row, "place", dict)
    converted = {
        "project": str(folder / take(place, "project", str)),
        "body": take_list(place, "body", int),
        "lines": take_list(place, "lines", int),
    }
    return {"place": take_record(Place, place | converted, "place")}


def _write_place(task: Task) -> Row:
    place = task.place
    assert place is not None
    return {"place": asdict(place) | {"body": list(place.body), "lines": list(place.lines)}}


def _read_database(row: Row, folder: Path) -> dict[str, Any]:
    database = take(row, "database", dict)
    converted = {
        "path": str(folder / take(database, "path", str)),
        "other_references": take_list(database, "other_references", str),
    }
    return {
        "database": take_record(Database, database | converted, "database"),
        "tests": take(row, "expected_rows", str, ""),
    }


def _write_database(task: Task) -> Row:
    assert task.database is not None
    database = asdict(task.database) | {"other_references": list(task.database.other_references)}
    return drop_missing({"database": database, "expected_rows": task.tests or None})


def _read_repair(row: Row, folder: Path) -> dict[str, Any]:
    repair = LineRepair(
        program=take(row, "program", str),
        line_number=take(row, "line_number", int),
        compiler_error=take(row, "compiler_error", str, ""),
        human_fix=take(row, "human_fix", str, None),
    )
    return {"repair": repair}


def _write_repair(task: Task) -> Row:
    assert task.repair is not None
    return {name: value for name, value in asdict(task.repair).items() if value}


_NO_FIELDS = KindRows((), lambda row, folder: {}, lambda task: {})
_TEST_CODE = KindRows(("tests", "expected_output", "files", "code_path", "cmd"), _read_test_code, _write_test_code)
KIND_ROWS = {
    "stdio": KindRows(("tests",), _read_cases, _write_cases),
    **dict.fromkeys(("python", "append_main", "append_cfg_test", "go_test", "append_go_test", "files"), _TEST_CODE),
    "answers": KindRows(("answers", "metric", "picture_texts", "scorer"), _read_answers, _write_answers),
    "project": KindRows(("place",), _read_place, _write_place),
    "sql": KindRows(("database", "expected_rows"), _read_database, _write_database),
    "line_repair": KindRows(("program", "line_number", "compiler_error", "human_fix"), _read_repair, _write_repair),
    "compile_only": _NO_FIELDS,
    REWARD_KIND: _NO_FIELDS,
}
