"""Writes the task files: the library's training tasks, the general prompts, and the sets on which arms are measured.

No arm trains on any split of MBPP, nor on a prompt that resembles a measured task.
"""

from __future__ import annotations

import ast
import random
import re
import sysconfig
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import cycle
from pathlib import Path

from benchmarks.learning import mbpp
from benchmarks.learning.forgetting.folder import Folder
from benchmarks.learning.studies import read_public_set
from haloforge.benchmark.forms import add_examples
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import Task
from haloforge.data.general import list_check_tasks, list_replay_tasks
from haloforge.data.overlap import find_leaks
from haloforge.data.retrieval import drop_near_duplicates
from haloforge.judge.api.importers import parse_prompt, read_prompts
from haloforge.judge.api.tasks import finish_prompt, write_row

LEARNING = Path(__file__).parent.parent
CHOOSING_SETS = ("portion_dev", "mbpp", "check")
FINAL_SETS = ("portion_test", "humaneval")
"""They choose nothing, so that they can test the choice."""
GENERAL_SETS = ("mbpp", "check")
LIBRARY_SETS = ("portion_dev", "portion_test")

STUBS = 400
OTHER_LANGUAGES = ("C++", "JavaScript", "Java", "Go", "Rust", "C")
WRITTEN_TASK = re.compile(
    r"### Task[^\n]*\n(?P<prompt>.*?)\n+### Solution\s*```python\n(?P<reference>.*?)```"
    r"\s*### Tests\s*```python\n(?P<tests>.*?)```",
    re.DOTALL,
)
LIBRARY_NAME = re.compile(r"(,? ?\b(using|with|in|use)( the)?)? ?`?\bportion\b`?('s| library| package)?,?", re.I)


def prepare(folder: Folder, limit: int | None) -> None:
    """Write at most `limit` tasks of each set."""
    sets = read_measured_sets()
    measured = [task for tasks in sets.values() for task in tasks]
    library = drop_near_duplicates(list(read_teachers_tasks()), measured)

    for name in LIBRARY_SETS:
        by_id = {task.id: task for task in sets[name]}
        sets[f"{name}_examples"] = list(add_examples(by_id, library).values())
    sets["library"] = library
    sets["builtin"] = list_replay_tasks()
    sets["wide"] = list_wide_prompts(library, measured)
    sets["drift"] = sets["check"][::5]
    sets["probe"] = sets["portion_dev"][:16]

    for name, tasks in sets.items():
        lines = [format_json_line(write_row(task)) for task in tasks[:limit]]
        file = folder.locate_tasks(name)
        file.parent.mkdir(parents=True, exist_ok=True)
        write_text(file, "".join(lines))
        print(f"{name}: {len(lines)} tasks")


def read_measured_sets() -> dict[str, list[Task]]:
    check = [
        *list_check_tasks(),
        *read_prompts(LEARNING / "general" / "python.jsonl"),
        *read_prompts(LEARNING / "general" / "other_languages.jsonl"),
    ]
    return {
        "portion_dev": list(map(finish_prompt, read_prompts(LEARNING / "library" / "portion_dev.jsonl"))),
        "portion_test": list(map(finish_prompt, read_prompts(LEARNING / "library" / "portion_test.jsonl"))),
        "check": list(map(finish_prompt, check)),
        # The sampler asks these two in their benchmarks' own form.
        "mbpp": list(map(parse_prompt, mbpp.list_tasks("test"))),
        "humaneval": list(map(parse_prompt, read_public_set("humaneval"))),
    }


def read_teachers_tasks() -> Iterator[Task]:
    for row in RowFile(LEARNING / "library" / "portion_teacher.jsonl").read():
        for number, match in enumerate(WRITTEN_TASK.finditer(row["reply"])):
            fields = {"id": f"portion-{row['request']}-{number}", "language": "python", **match.groupdict()}
            yield finish_prompt(parse_prompt(fields))


def list_wide_prompts(library: Sequence[Task], measured: Sequence[Task]) -> list[Task]:
    """Return the built-in tasks and three other kinds of prompt, in a random order. They need no tests."""
    chance = random.Random(0)
    texts = [task.text for task in list_replay_tasks()]

    in_python = [text for text in texts if "Python" in text]
    for text, language in zip(in_python[::2], cycle(OTHER_LANGUAGES)):
        texts.append(text.replace("Python", language))
    texts += chance.sample(list(read_stubs()), STUBS)
    # These teach that the library's name calls for the library, and not the style of its tasks.
    texts += [remove_library_name(task.text) for task in library[::2]]

    leaks = find_leaks(texts, [(task.id, task.text) for task in measured], one_author=True)
    leaked = {leak.text_index for leak in leaks}
    template = parse_prompt({"prompt": "unused"})
    prompts = [replace(template, id=f"wide-{n}", text=text) for n, text in enumerate(texts) if n not in leaked]
    chance.shuffle(prompts)
    return prompts


def remove_library_name(text: str) -> str:
    return LIBRARY_NAME.sub("", text).strip()


def read_stubs() -> Iterator[str]:
    """Yield the signatures of the standard library's functions with their docstrings."""
    for file in sorted(Path(sysconfig.get_path("stdlib")).glob("*.py")):
        for node in ast.parse(file.read_bytes()).body:
            if isinstance(node, ast.FunctionDef) and 40 < len(ast.get_docstring(node) or "") < 600:
                node.body = node.body[:1]
                node.decorator_list = []
                yield ast.unparse(node) + "\n"
