"""The kind `project`. Its verifier works on behalf of a language's, so `auto` does not hand these tasks on."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.errors import HaloforgeError
from haloforge.core.gaps import GAP_KIND
from haloforge.core.records import Form, Place, Task
from haloforge.judge.answers.lexing import shift_code
from haloforge.judge.kinds.record import Kind, Node, Row
from haloforge.judge.tasks.strict import take, take_list, take_record

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier

LINE_TOKENS = 32
"""The token limit per line for an answer that replaces part of a function, counting one extra line. The limit is raised
if the original code is longer."""
MIN_BODY_TOKENS = 128
"""The smallest token limit for a filled-in function body. Bodies are limited because small models often loop."""


class ProjectKind(Kind):
    name = "project"
    keys = ("place",)
    why_not_split = "the tests of a project share the answer's process"
    figures = ("compiled", "exact")
    has_forms = True
    has_environment = True

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        place = take(row, "place", dict)
        converted = {
            "project": str(folder / take(place, "project", str)),
            "body": take_list(place, "body", int),
            "lines": take_list(place, "lines", int),
        }
        return {"place": take_record(Place, place | converted, "place")}

    def write(self, task: Task) -> Row:
        place = _get_place(task)
        return {"place": asdict(place) | {"body": list(place.body), "lines": list(place.lines)}}

    def flatten(self, task: Task, by_digest: bool) -> Row:
        row = self.write(task)
        if by_digest:
            row["place"]["project"] = Path(_get_place(task).project).name
        return row

    def form(self, task: Task) -> Form:
        """The answer is one code block, and nothing else."""
        place = _get_place(task)
        first, last = place.lines
        by_lines = LINE_TOKENS * (last - first + 2)
        limit = None
        if place.lines != place.body and place.prefill.endswith("\n"):
            by_reference = LINE_TOKENS + len((task.reference or "").encode()) // 2
            limit = max(by_lines, by_reference)

        prefill = place.prefill or f"```{task.language}\n"
        fills_gap = task.metadata.get("category") == GAP_KIND
        form = Form(prefill=prefill, stop=("\n```\n",), fills_gap=fills_gap, max_tokens=limit)
        form = form.convert(task.asked_as, task.text, (*task.before, *task.few_shot))
        if form.gap and form.gap.is_body:
            return replace(form, max_tokens=max(MIN_BODY_TOKENS, by_lines))
        return form

    def list_shown(self, task: Task) -> tuple[str, ...]:
        return (_get_place(task).prefill,)

    def write_reference(self, task: Task) -> str:
        """Return the prefill, the rest of the project's own code, and the closing fence."""
        place = _get_place(task)
        prefill = self.form(task).prefill
        lines = shift_code((task.reference or "").rstrip(), "", task.language or "python").split("\n")
        if not prefill.endswith("\n"):  # the prefill has the function's signature
            lines = ["", *lines[place.body[0] - place.first :]]
        return prefill + "\n".join([*lines, "```"])

    def split_reference(self, task: Task) -> tuple[str, str]:
        place = _get_place(task)
        lines = (task.reference or "").rstrip().split("\n")
        start, end = place.lines
        is_whole_function = len(lines) > end - start + 1
        if not is_whole_function:
            return super().split_reference(task)

        body_start, body_end = (number - place.first for number in place.body)
        return "\n".join(lines[:body_start]), "\n".join(lines[body_start : body_end + 1])

    def locate(self, task: Task) -> tuple[str, ...]:
        place = _get_place(task)
        return place.path, place.function

    def digest_environments(self, tasks: Sequence[Task]) -> set[str]:
        from haloforge.judge.kinds.project.stored import digest_environment, read_project

        digests = set()
        for project, path in {(place.project, place.path) for place in map(_get_place, tasks)}:
            try:
                digests.add(digest_environment(read_project(project), path))
            except HaloforgeError:  # the verifier will report what is missing
                digests.add("missing")
        return digests

    def find_outdated(self, tasks: Sequence[Task], verifier: Verifier) -> dict[str, str]:
        from haloforge.judge.kinds.project.verifier import ProjectVerifier

        with closing(ProjectVerifier(verifier)) as projects:
            return projects.find_outdated(tasks)

    def list_files(self, task: Task) -> tuple[str, ...]:
        return (_get_place(task).project,)

    def identify_data(self, task: Task) -> str:
        return _get_place(task).project

    async def send_data(self, task: Task, node: Node) -> str:
        from haloforge.judge.kinds.project.sending import send_project

        return await send_project(node, _get_place(task).project)


def _get_place(task: Task) -> Place:
    assert task.place, "a task of this kind has one"
    return task.place


KINDS = (ProjectKind(),)
