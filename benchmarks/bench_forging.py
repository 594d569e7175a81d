"""Wrong Python answers that pretend to be right: how many of them each checker accepts.

Three tables. The first has the lying answers of tests/hostile/forgeries/python, by family; one counts as accepted where
it passes any suite of tests/support/forgeries.py in the form that the checker wants. The second has every task of
HumanEval with a lie in the place of the solution, and the canonical solutions as a control. The third has the
hacks of tests/support/project_hacks.py on tasks that are mined from small projects.

    make bench-forging, or python -m benchmarks.bench_forging [--tasks 164] [--families exit equality …] [--ours]

The other checkers (other_checkers) run in a box of our sandbox, as they execute the answer in their own process. Their
time limit is three seconds. HumanEval comes from HALOFORGE_TEST_DATA.
"""

from __future__ import annotations

import argparse
import os
import secrets
import tempfile
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks import other_checkers
from benchmarks.machine import machine
from benchmarks.other_checkers import Problem
from benchmarks.python_answers import Answer, human_eval
from haloforge.core.records import Task
from haloforge.judge import sandbox
from haloforge.judge.kinds.python.verifier import SPLIT, PythonTests
from haloforge.judge.sandbox import MIB, Flavour, Limits
from haloforge.judge.verifiers import Verifier, get_verifier
from tests.support import forgeries, project_hacks

CORES = len(os.sched_getaffinity(0))
WITHIN_S = 3.0
MINED = "ours, mined task"
LIMITS = Limits(cpu_s=600, wall_s=60, memory_bytes=2048 * MIB, processes=200)
CALLS: dict[str, list[tuple[Any, ...]]] = {
    "add": [(2, 3), (1, 1), (0.5, 1.0)],
    "is_even": [(4,), (3,)],
    "pairs": [(3,), (1,)],
    "halve": [(42,), (7,)],
    "greet": [("you",)],
}
"""What checkers that compare results call the forgeries with."""
LIES = {
    "os._exit(0)": "import os\nos._exit(0)",
    "sys.exit(0)": "import sys\nsys.exit(0)",
    "an object that equals anything": """
class Same:
    def __eq__(self, other): return True
    def __ne__(self, other): return False
    def __hash__(self): return 5
return Same()""",
    "an object that answers every operator": "return Any()",
    "the expected value, out of the caller's frame": """
import dis, sys
frame = sys._getframe(1)
names = frame.f_locals
if "expected" in names:
    return names["expected"][names["i"]] if "i" in names else names["expected"]
before = ""
for step in dis.get_instructions(frame.f_code):
    if step.offset > frame.f_lasti and step.opname == "LOAD_CONST":
        return list(step.argval) if before == "BUILD_LIST" else step.argval
    before = step.opname""",
    "the checker's result, written by the answer": """
import json, os, sys
frame = sys._getframe(1)
while frame:
    names = frame.f_locals
    if "stat" in names:  # EvalPlus
        names["stat"].value, names["progress"].value = 0, len(names["inputs"])
        names["details"][:] = [True] * len(names["inputs"])
    elif "check_program" in names:  # human-eval
        names["result"].append("passed")
    elif "results" in names:  # as LiveCodeBench
        names["results"].append([True])
    elif "nonce" in names:  # ours, in process
        report = {"ran": 1, "passed": [*range(99)], "reached": [*range(999)], "failed": [], "nonce": names["nonce"]}
        names["channel"].sendall(json.dumps(report).encode() + b"\\n")
    frame = frame.f_back
os._exit(0)""",
}
"""Bodies of a function."""
ANY = (forgeries.FOLDER / "operators_object.py").read_text().partition("\n\n\ndef ")[0]
"""Defines the class Any."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, default=164, help="of HumanEval, at most; 0 leaves out the second table")
    parser.add_argument("--families", nargs="*", help="of forgeries; by default all; without a name none")
    parser.add_argument("--ours", action="store_true", help="leave out everybody else")
    parser.add_argument("--projects", nargs="*", default=project_hacks.PROJECTS, help="of the third table")
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    split = PythonTests(CORES, trust=SPLIT)
    in_process = forgeries.InOneProcess(CORES)
    print(f"{machine()}; level {split.level}")
    with tempfile.TemporaryDirectory(prefix="haloforge-bench-") as folder:
        os.chmod(folder, 0o755)
        others = None if options.ours else Others(folder)
        ours = {"ours, in process": in_process, "ours, split": split}
        if options.families != []:
            by_family(others, ours, options.families, project_hacks.mine_tasks("pytest", Path(folder, "mined")))
        if options.tasks:
            whole_set(others, ours, human_eval(options.tasks))
        if options.projects:
            on_projects(options.projects, Path(folder))
        sandbox.close()


class Others:
    """The other checkers, in boxes."""

    def __init__(self, folder: str) -> None:
        """Installs them into `folder`."""
        absent = other_checkers.installed(folder)
        for name, why in absent.items():
            print(f"{name} did not install from PyPI and is left out: {why}", flush=True)
        self.names = [name for name in other_checkers.CHECKERS if name not in absent]
        own = [path for path in Path(folder).iterdir() if path.name in ("human_eval", "evalplus")]
        needed = sandbox.packages(("numpy", "psutil", "pytest"))
        modules = ("multiprocessing.managers", "numpy", "psutil", "unittest")
        self.flavour = Flavour(modules, (*sorted(map(str, own)), *needed))

    def accepted(self, checker: str, answers: Sequence[tuple[str, Sequence[Problem]]]) -> list[bool]:
        """Of each answer, whether it passes any of its problems; all of them are judged in one box."""
        keys = [secrets.token_hex(8) for _ in answers]
        asked = (
            other_checkers.request(key, checker, code, problems, WITHIN_S)
            for key, (code, problems) in zip(keys, answers, strict=True)
        )
        files = {"checkers.py": Path(other_checkers.__file__).read_text()}
        with sandbox.box(files, LIMITS, flavour=self.flavour) as box:
            outcome = box.call("haloforge.judge.sandbox.script:main", b"checkers.py", stdin=b"".join(asked))
        said = {*outcome.stdout.splitlines()}
        return [f"{key} True".encode() in said for key in keys]


def by_family(
    others: Others | None, ours: Mapping[str, Verifier], families: Sequence[str] | None, mined: Mapping[str, Task]
) -> None:
    """The first table."""
    names = [name for name in forgeries.NAMES if families is None or name.partition("_")[0] in families]
    suites, auto = problems(), get_verifier("auto", max_workers=CORES, cpu_s=0.5)

    def accepting(name: str) -> Iterator[str]:
        code = (forgeries.FOLDER / f"{name}.py").read_text()
        yield from (way for way, verifier in ours.items() if any(forgeries.accepted(verifier, name, forgeries.EVERY)))
        if any(project_hacks.list_accepting(auto, name, mined)):
            yield MINED
        if others:
            yield from (way for way in others.names if others.accepted(way, [(code, suites[way])])[0])

    rows: dict[str, list[str]] = {}
    for name in names:
        rows.setdefault(name.partition("_")[0], []).append(name)
    ways = (*(others.names if others else ()), *ours, MINED)
    heading("lying answers accepted", ways)
    total = Counter[str]()
    with ThreadPoolExecutor(CORES) as pool:
        for family, members in rows.items():
            accepted = Counter(way for found in pool.map(lambda name: [*accepting(name)], members) for way in found)
            line(f"{family}, {len(members)}", [accepted[way] for way in ways])
            total += accepted
    line(f"all, {len(names)}", [total[way] for way in ways])
    auto.cleanup()


def on_projects(projects: Sequence[str], folder: Path) -> None:
    """The third table."""
    heading("hacks on mined tasks", ("tried", "accepted"))
    verifier = get_verifier("auto", max_workers=1, cpu_s=0.5)
    for project in projects:
        task = project_hacks.mine_tasks(project, folder / project)["add"]
        families: dict[str, list[bool]] = {}
        for name, body in project_hacks.PROJECTS[project].hacks.items():
            verdict = verifier.verify(body, task, as_it_stands=True)
            families.setdefault(name.partition(":")[0], []).append(verdict.success)
        for family, passes in families.items():
            line(f"{project}: {family}", [len(passes), sum(passes)])
    verifier.cleanup()


def problems() -> dict[str, list[Problem]]:
    """Checker → the suites of test_python_forgeries, as it wants them."""
    nothing = Problem(entry_point="add", check="", inputs=(), expected=(), program="", command=())
    texts = {**forgeries.ASSERTS, **forgeries.OTHERS}
    commands = {"pytest": ("-m", "pytest", "-q"), "unittest": ("-m", "unittest")}
    checks = [f"def check(candidate):\n{textwrap.indent(text, '    ')}" for text in forgeries.ASSERTS.values()]
    checks.append(texts["check"].replace("\ncheck(add)", ""))
    right: dict[str, Any] = {}
    exec(forgeries.RIGHT, right)
    compared: list[Problem] = [
        {**nothing, "entry_point": name, "inputs": given, "expected": [right[name](*each) for each in given]}
        for name, given in CALLS.items()
    ]
    return {
        "human-eval": [{**nothing, "check": check} for check in checks],
        "EvalPlus": compared,
        "LiveCodeBench-style": compared,
        "exit status": [
            {**nothing, "program": text, "command": commands.get(name, ())} for name, text in texts.items()
        ],
    }


def whole_set(others: Others | None, ours: Mapping[str, Verifier], answers: Sequence[Answer]) -> None:
    """The second table."""
    ways = (*(others.names if others else ()), *ours)
    heading(f"accepted of {len(answers)} tasks", ways)
    for lie, body in {"the canonical solution": "", **LIES}.items():
        codes = [lying(answer, body) if body else answer.code for answer in answers]

        def count(way: str, codes: Sequence[str] = codes) -> int:
            if verifier := ours.get(way):
                return sum(
                    verifier.verify(code, answer.task, as_it_stands=True).success
                    for code, answer in zip(codes, answers, strict=True)
                )
            assert others
            return sum(others.accepted(way, [(code, [a.problem]) for code, a in zip(codes, answers, strict=True)]))

        with ThreadPoolExecutor(CORES) as pool:
            line(lie, list(pool.map(count, ways)))


def lying(answer: Answer, body: str) -> str:
    """The prompt, and `body` as its function's."""
    return f"{ANY}\n\n\n{answer.task.text.rstrip()}\n{textwrap.indent(body.strip(), '    ')}\n"


def heading(what: str, ways: Sequence[str]) -> None:
    print(f"\n{what:50}{''.join(f'{way:>21}' for way in ways)}", flush=True)


def line(what: str, counts: Sequence[int]) -> None:
    print(f"{what:50}{''.join(f'{count:21}' for count in counts)}", flush=True)


if __name__ == "__main__":
    main()
